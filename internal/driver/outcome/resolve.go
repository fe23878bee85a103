package outcome

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/ledger"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/safecancel"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/wal"
)

// A Resolver decides the outcomes of the lost calls of one cluster. It is safe for concurrent use.
type Resolver struct {
	nodes    *nodes.Set
	ledger   *ledger.Ledger
	limit    time.Duration
	log      *slog.Logger
	resolved atomic.Uint64
}

// NewResolver returns a resolver that waits for the answer of a primary at most for limit.
func NewResolver(set *nodes.Set, book *ledger.Ledger, limit time.Duration, log *slog.Logger) *Resolver {
	return &Resolver{nodes: set, ledger: book, limit: limit, log: log}
}

// Resolved returns the number of commits whose outcome a primary has told.
func (c *Resolver) Resolved() uint64 { return c.resolved.Load() }

// A History identifies the sequence of commits on a primary. Another primary on the same or
// a newer timeline can have other commits.
type History struct {
	primary  *nodes.Node
	timeline wal.Timeline
}

// Matches reports whether n still has this history, as far as r shows.
func (h *History) Matches(n *nodes.Node, r *nodes.Routes) bool {
	return n == h.primary && r.View.Timeline == h.timeline
}

// ErrOtherHistory means that a statement cannot be repeated safely. The first attempt certainly had
// no effect on the old primary, but the new primary may have executed it.
var ErrOtherHistory = errors.New("the primary was replaced before the statement was repeated, and the new one may have executed it already")

// errCrashed means that the server may have reused the transaction ID.
var errCrashed = errors.New("the server was restarted and may have reused the transaction ID")

// errOtherSystem means that the timeline and the ID of the transaction have another meaning now.
var errOtherSystem = errors.New("the cluster has another system identifier, as after a major upgrade or its rollback")

type txStatus uint8

const (
	statusUnknown txStatus = iota
	statusCommitted
	statusAborted
)

// errUnresolved means that resolve has not found out the status so far.
var errUnresolved = errors.New("the status of the transaction is not known")

// resolve finds out whether the transaction of l was committed. It asks the primary, and waits for
// one if necessary, at most for failover_wait. It never guesses. If the
// transaction was committed, resolve also updates the position of the session.
func (c *Resolver) resolve(ctx context.Context, l *Call) txStatus {
	if l.ID.XID == 0 || l.ID.At.Timeline == 0 {
		return statusUnknown
	}
	limit := c.limit
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("%w within %v", errUnresolved, limit))
	defer cancel()
	t := nodes.WaitState{Deadline: time.Now().Add(limit)}
	system := c.nodes.View().SystemID
	for {
		r := c.nodes.Routes()
		if system != 0 && r.View.SystemID != system {
			l.unresolvable = errOtherSystem
			return statusUnknown
		}
		status, again := c.resolveOnce(ctx, r, l, &t)
		if again {
			if c.nodes.Wait(ctx, &t, r.Replaced, errUnresolved) != nil {
				return statusUnknown
			}
			continue
		}
		if status != statusUnknown {
			c.resolved.Add(1)
			c.log.InfoContext(ctx, "lost answer to a commit resolved", "node", l.Node.Name(), "xid", l.ID.XID, "committed", status == statusCommitted)
		}
		return status
	}
}

// resolveOnce tries to find the status of l with the current routes. again is true if a later
// attempt may find more.
func (c *Resolver) resolveOnce(ctx context.Context, r *nodes.Routes, l *Call, t *nodes.WaitState) (status txStatus, again bool) {
	n, at := r.Primary, l.ID.At
	switch {
	case n == nil || r.Guess || r.View.Timeline < at.Timeline:
		return statusUnknown, true
	case r.View.Timeline == at.Timeline && n != l.Node:
		return statusUnknown, true // two nodes claim to be the primary of this timeline
	}
	switch r.View.History.Holds(at, r.View.Timeline) {
	case wal.Lost: // the timeline began before the commit
		l.AbsentFrom = &History{n, r.View.Timeline}
		return statusAborted, false
	case wal.Undecided:
		c.nodes.ProbeAll()
		return statusUnknown, true
	case wal.Kept:
	}
	return c.askPrimary(ctx, n, l, t)
}

// askPrimary asks the primary n for the status of l. The query commits a small transaction of its
// own, which is after the transaction of l in the WAL. When the query's commit is acknowledged,
// both transactions are flushed and replicated.
func (c *Resolver) askPrimary(ctx context.Context, n *nodes.Node, l *Call, t *nodes.WaitState) (status txStatus, again bool) {
	conn, err := n.Borrow(ctx)
	if err != nil {
		return statusUnknown, true
	}
	defer func() { n.GiveBack(conn, nil) }()
	stamp := c.ledger.Stamp()
	answer, err := queryStatus(ctx, n, conn, l)
	call := conn.Result()
	switch {
	case isFuture(err) && n != l.Node:
		l.AbsentFrom = &History{n, c.nodes.View().Timeline}
		return statusAborted, false
	case err != nil && !mayAnswerLater(err):
		l.unresolvable = fmt.Errorf("the primary refuses the query for the outcome: %v", err) //nolint:errorlint // it is not the error of the write
		return statusUnknown, false
	case err != nil:
		return statusUnknown, true
	case call.EndTag != "COMMIT" || call.Warned || call.CommitLSN == 0 || call.CommitTimeline < l.ID.At.Timeline:
		return statusUnknown, true
	case call.CommitTimeline == l.ID.At.Timeline && call.Identity.Run != l.ID.Run:
		l.unresolvable = errCrashed
		return statusUnknown, false
	case c.nodes.View().History.Holds(l.ID.At, call.CommitTimeline) != wal.Kept:
		return statusUnknown, true // n was promoted a moment ago, and the routes are older
	}
	switch answer {
	case "committed":
		if c.ledger.Committed(n, l.Session, call, stamp) != nil {
			return statusUnknown, true
		}
		return statusCommitted, false
	case "aborted":
		if call.CommitTimeline != l.ID.At.Timeline {
			l.AbsentFrom = &History{n, call.CommitTimeline}
		}
		return statusAborted, false
	case "in progress":
		if t.Stalls++; t.Stalls > 1 {
			endBackend(ctx, conn, l)
		}
		return statusUnknown, true
	default: // the transaction is so old that the server has forgotten its status
		return statusUnknown, false
	}
}

// queryStatus queries the status of the transaction. The query writes a message to the WAL,
// because a commit without WAL would not wait for its flush and for standbys.
func queryStatus(ctx context.Context, n *nodes.Node, conn *pool.Conn, l *Call) (status string, err error) {
	const query = `SELECT pg_catalog.pg_xact_status($1::pg_catalog.xid8),` +
		` pg_catalog.pg_logical_emit_message(true, 'helios', ''::pg_catalog.text)`
	// If the transaction may have raised synchronous_commit, the query raises it too.
	const durable = query + `, pg_catalog.set_config('synchronous_commit',` +
		` CASE WHEN pg_catalog.current_setting('synchronous_commit') = 'remote_apply' THEN 'remote_apply' ELSE 'on' END, true)`
	call := n.NewCall(conn)
	call.Begin, call.End, call.Identify, call.Committed = "BEGIN", pool.HelperCommit, true, true
	call.Durability = true     // the server then warns if the commit has not waited for its standbys
	call.CommitsNothing = true // its message changes no data, so its commit may be cancelled
	call.Main = pool.OneShot(query)
	if l.OwnSyncCommit {
		call.Main = pool.OneShot(durable)
	}
	if err := conn.Bind(call.Main, []any{strconv.FormatUint(l.ID.XID, 10)}, nil); err != nil {
		return "", err
	}
	if err := conn.Send(ctx); err != nil {
		return "", err
	}
	event, err := conn.Next(ctx)
	if err == nil && event == pool.EventRow {
		status = string(conn.Row()[0])
		err = conn.Drain(ctx)
	}
	if err == nil && call.Err != nil {
		err = call.Err
	}
	return status, err
}

// isFuture reports whether the server has never assigned the transaction ID (TransactionIdInRecentPast in
// xid8funcs.c). A new primary does not know the ID of a transaction without WAL.
func isFuture(err error) bool { return fault.ConnectCode(err) == "22023" } // invalid_parameter_value

// mayAnswerLater reports whether the query for the status may succeed later, after it has failed
// with err. Errors of SQLSTATE class 42 are permanent: the server does not know the query, or does
// not allow it. Other errors are temporary: the server was shut down, is not the primary yet, or
// the query was cancelled.
func mayAnswerLater(err error) bool { return !strings.HasPrefix(fault.ConnectCode(err), "42") }

// endBackend terminates the server process that still executes the transaction of l. The driver has
// closed the connection to this process, so nothing will commit the transaction, but its locks are
// still held. A process that waits for its flush or for a synchronous standby may have committed, and is
// left alone. So is one that may wait for a standby without showing it. If endBackend fails, the next
// query for the status shows that.
func endBackend(ctx context.Context, conn *pool.Conn, l *Call) {
	const end = `SELECT pg_catalog.pg_terminate_backend(pid) FROM pg_catalog.pg_stat_activity` +
		` WHERE pid = $1 AND backend_xid::pg_catalog.text = $2 AND coalesce(wait_event, '') !~* '^(syncrep|wal|commit)'` +
		` AND (` + safecancel.TrackedSQL + ` OR pg_catalog.current_setting('synchronous_standby_names') = '')`
	call := conn.NewCall()
	call.Main = pool.OneShot(end)
	pid, xid := strconv.FormatUint(uint64(l.PID), 10), strconv.FormatUint(l.ID.XID&0xffffffff, 10)
	if conn.Bind(call.Main, []any{pid, xid}, nil) == nil && conn.Send(ctx) == nil {
		conn.Drain(ctx) //nolint:errcheck // the next attempt shows the result
	}
}
