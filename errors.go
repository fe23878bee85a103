package helios

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/pool"
)

// Errors of the driver. Test for them with errors.Is. Errors of PostgreSQL are returned
// unwrapped, as *pgconn.PgError.
var (
	// ErrNoPrimary means that no node accepted writes within failover_wait. The
	// statement was not sent.
	ErrNoPrimary = errors.New("no primary")
	// ErrNoReplica has two meanings. A read could not run on any replica, and the DSN or
	// the caller excludes the primary. Or a write was refused because fewer replicas
	// than min_replicas are healthy. The statement was not sent.
	ErrNoReplica = errors.New("no replica")
	// ErrSessionLost means that a connection failed that held session state: SET,
	// temporary tables, advisory locks or an open transaction. The state is lost. Close
	// the session and start a new one.
	ErrSessionLost = errors.New("session lost")
	// ErrOutcomeUnknown means that a write was sent and that the driver could not find out
	// whether it is committed, usually because the answer was lost. The driver has not
	// sent it again. Check the data before you repeat it.
	ErrOutcomeUnknown = errors.New("outcome unknown")
	// ErrNotCommitted means that a transaction failed and certainly had no effect. It
	// can be repeated.
	ErrNotCommitted = errors.New("not committed")
	// ErrWriteLost means that a failover lost an acknowledged write. This session has made
	// the write, or may have read its data. The new primary's timeline began before the
	// write. The session's next statement returns this error once and is not executed. Later
	// statements run normally. The text names the position of the loss, and says whether the
	// write may be the session's own.
	ErrWriteLost = errors.New("acknowledged write lost in a failover")
	// ErrSplitBrain means that two nodes are primaries on the same timeline. The driver
	// refuses writes until one of them is no longer a primary, its port is closed, or it
	// is removed from the cluster.
	ErrSplitBrain = errors.New("two primaries on one timeline")
	// ErrClosed means that the *sql.DB was closed.
	ErrClosed = errors.New("cluster is closed")
)

var errEmptyOption = errors.New("helios: empty Option as an argument: use OnPrimary, OnReplica, OnNode or AtLevel")

// A RouteError names the node on which a statement failed. Errors that PostgreSQL returned
// are not wrapped in it.
type RouteError struct {
	Node string // name of the node; "" if no node was chosen
	Sent bool   // whether the node may have received a part of the statement
	Err  error
}

// Error names the node and what happened there.
func (e *RouteError) Error() string {
	text := strings.TrimPrefix(strings.ReplaceAll(e.Err.Error(), ": helios: ", ": "), "helios: ") // the prefix is added once, below
	if e.Node == "" || strings.HasPrefix(text, "node "+e.Node+": ") {
		return "helios: " + text
	}
	return "helios: node " + e.Node + ": " + text
}

// Unwrap returns what happened.
func (e *RouteError) Unwrap() error { return e.Err }

// SafeToRetry reports whether the statement that failed with err certainly had no effect.
// Such a statement can be sent again to any node. False means that this is not certain: the
// statement may have been sent, or the error comes from PostgreSQL or database/sql. Reads
// can always be repeated.
func SafeToRetry(err error) bool {
	if errors.Is(err, ErrNotCommitted) {
		return true
	}
	if errors.Is(err, ErrOutcomeUnknown) {
		return false
	}
	if route, ok := errors.AsType[*RouteError](err); ok {
		return !route.Sent
	}
	return false
}

// unsent wraps an error that happened before any part of the statement was sent.
func unsent(node string, err error) error { return &RouteError{Node: node, Err: err} }

// sent wraps an error that happened after a part of the statement was sent.
func sent(node string, err error) error { return &RouteError{Node: node, Sent: true, Err: err} }

// unknown returns an error that wraps ErrOutcomeUnknown and the cause err.
func unknown(node string, err error) error {
	return sent(node, fmt.Errorf("%w: %w", ErrOutcomeUnknown, err))
}

// SQLSTATEs that the driver handles, from PostgreSQL's errcodes.txt.
const (
	codeReadOnly        = "25006" // read_only_sql_transaction
	codeNotPrerequisite = "55000" // object_not_in_prerequisite_state
	codeUnsupported     = "0A000" // feature_not_supported
	codeInternal        = "XX000" // internal_error
	codeSerialization   = "40001" // serialization_failure; also for a conflict with recovery
	codeDeadlock        = "40P01" // deadlock_detected; also for a deadlock with recovery
	codeNoStatement     = "26000" // invalid_sql_statement_name
	codeTooMany         = "53300" // too_many_connections
	codeCannotConnect   = "57P03" // cannot_connect_now
	codeCanceled        = "57014" // query_canceled; also for statement_timeout
	codeAdminShutdown   = "57P01" // admin_shutdown
	codeNoDatabase      = "3D000" // invalid_catalog_name
)

// perhapsByStandby reports whether a standby may have refused a statement only because it is
// in recovery. This is not certain, because functions and invalid statements raise the same
// codes. The driver sends the statement to the primary in any case. That is safe, because a
// standby writes nothing.
func perhapsByStandby(e *pgconn.PgError) bool {
	switch e.Code {
	case codeReadOnly, codeNotPrerequisite, codeUnsupported, codeInternal:
		return true
	default:
		return false
	}
}

// refusedByStandby reports whether a node certainly refused a statement because it is in
// recovery. It looks at the source file in the error, since messages are translated. For a read,
// the files listed below raise these codes only during recovery (PostgreSQL 13 to 19).
func refusedByStandby(e *pgconn.PgError) bool {
	switch e.Code {
	case codeReadOnly: // cannot execute … in a read-only transaction
		return e.File == "utility.c" || e.File == "namespace.c"
	case codeNotPrerequisite: // recovery is in progress
		return e.File == "xlogfuncs.c" || e.File == "brin.c" || e.File == "ginfast.c" || e.File == "lock.c"
	case codeUnsupported: // cannot access temporary or unlogged relations, cannot use serializable mode
		return e.File == "plancat.c" || e.File == "predicate.c"
	case codeInternal: // cannot assign TransactionIds, cannot make new WAL entries
		return e.File == "varsup.c" || e.File == "xloginsert.c"
	default:
		return false
	}
}

// conflictsWithRecovery reports whether replay cancelled a read.
func conflictsWithRecovery(e *pgconn.PgError) bool {
	return e.Code == codeSerialization || e.Code == codeDeadlock
}

// planIsVoid reports whether the server refused to bind a statement that the driver had
// prepared. The server has executed no part of it, and the driver must prepare it again.
// The same errors during execution are about prepared statements of the application.
func planIsVoid(call *pool.Call) bool {
	if !call.ErrAtBind {
		return false
	}
	return call.Err.Code == codeNoStatement || call.Err.Code == codeUnsupported && call.Err.Routine == "RevalidateCachedQuery"
}

// connectCode returns the SQLSTATE with which a server refused a connection; "" if err does
// not come from a server.
func connectCode(err error) string {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pgErr.Code
	}
	return ""
}

// mayConnectLater reports whether the node may accept a connection soon. Other errors of a
// server, such as a wrong password, are permanent.
func mayConnectLater(err error) bool {
	switch connectCode(err) {
	case "", codeTooMany, codeCannotConnect, codeAdminShutdown, "57P02", codeSerialization, codeDeadlock:
		return true
	default:
		return false
	}
}

// turnsAway returns the reason if every later attempt to connect will fail too. Examples are a wrong
// password, and a server without the TLS or channel binding that the DSN requires. If a later attempt
// may succeed, turnsAway returns nil.
func turnsAway(err error) error {
	if err == nil {
		return nil
	}
	if answer, ok := errors.AsType[*pgconn.PgError](err); ok {
		if mayConnectLater(err) {
			return nil
		}
		return answer
	}
	if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return untrusted
	}
	for _, text := range []string{"server refused TLS connection", "channel binding required"} { // pgx has no types for these errors
		if strings.Contains(err.Error(), text) {
			return errors.New(strings.Join(strings.Fields(err.Error()), " "))
		}
	}
	return nil
}

// interrupted returns err. If ctx has ended, it adds the reason: errors.Is finds context.Canceled
// or context.DeadlineExceeded in the result, even if ctx has another cause. After a deadline,
// pgconn.Timeout returns true for the result.
func interrupted(ctx context.Context, err error) error {
	cause := ctx.Err()
	if cause != nil && !errors.Is(err, cause) {
		err = fmt.Errorf("%w: %w", cause, err)
	}
	if errors.Is(cause, context.DeadlineExceeded) {
		return &timeoutError{err}
	}
	return err
}
