package helios

import (
	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/router"
)

// Errors of the driver. Test for them with errors.Is. Errors of PostgreSQL are returned
// unwrapped, as *pgconn.PgError.
var (
	// ErrNoPrimary means that no node accepted writes within failover_wait. The
	// statement was not sent.
	ErrNoPrimary = fault.ErrNoPrimary
	// ErrNoReplica has two meanings. A read could not run on any replica, and the DSN or
	// the caller excludes the primary. Or a write was refused because fewer replicas
	// than min_replicas are healthy. The statement was not sent.
	ErrNoReplica = fault.ErrNoReplica
	// ErrSessionLost means that a connection failed that held session state: SET,
	// temporary tables, advisory locks or an open transaction. The state is lost. Close
	// the sql.Conn and take a new one.
	ErrSessionLost = fault.ErrSessionLost
	// ErrOutcomeUnknown means that a write was sent and that the driver could not find out
	// whether it is committed, usually because the answer was lost. The driver has not
	// sent it again. Check the data before you repeat it.
	ErrOutcomeUnknown = fault.ErrOutcomeUnknown
	// ErrNotCommitted means that a transaction failed and certainly had no effect. It
	// can be repeated.
	ErrNotCommitted = fault.ErrNotCommitted
	// ErrWriteLost means that a failover lost an acknowledged write. This session has made
	// the write, or may have read its data. The new primary's timeline began before the
	// write. The session's next statement returns this error once and is not executed. Later
	// statements run normally. A write returns it if a replaced primary has committed it. The text names the position of the loss, and says whether the
	// write may be the session's own.
	ErrWriteLost = fault.ErrWriteLost
	// ErrSplitBrain means that two nodes are primaries on the same timeline. The driver
	// refuses writes until one of them is no longer a primary, its port is closed, or it
	// is removed from the cluster.
	ErrSplitBrain = fault.ErrSplitBrain
	// ErrClosed means that the *sql.DB was closed.
	ErrClosed = fault.ErrClosed
)

// A RouteError names the node on which a statement failed, and says whether the statement was sent:
// see [router.RouteError] for its fields. Errors that PostgreSQL returned are not wrapped in it.
type RouteError = router.RouteError

// SafeToRetry reports whether the statement that failed with err certainly had no effect.
// Such a statement can be sent again to any node. False means that this is not certain: the
// statement may have been sent, or the error comes from PostgreSQL or database/sql. Reads
// can always be repeated.
func SafeToRetry(err error) bool { return fault.SafeToRetry(err) }
