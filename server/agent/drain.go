package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/wait"
)

// A drainer lets the clients of a server finish before a planned stop.
type drainer struct {
	log       *slog.Logger
	clock     func() time.Duration
	pg        *pgctl.Instance
	probeConn *sharedConn
}

// Before a planned stop, the agent waits for a quiet moment, in which no client is active. Drivers
// that listen to companions begin no write once an epoch is fenced. After the quiet moment, they
// all know of the fence, and their earlier writes have ended. Other clients can prevent a quiet
// moment. Open transactions then have drainLimit to finish before the stop ends them.
const (
	drainLimit = 200 * time.Millisecond
	quietLimit = 40 * time.Millisecond // time to wait for a quiet moment; longer if busySQL is slow
	drainPoll  = 5 * time.Millisecond
	drainQuiet = 25 * time.Millisecond // length of a quiet moment; longer if busySQL is slow
	lateLimit  = time.Second
)

// refuseBudget limits the time for making the server refuse writes. That normally takes
// milliseconds.
const refuseBudget = time.Second

// readOnlySetting is on shortly before a planned stop. Drivers see it as a sign of the switchover
// (topology.Observation.ReadOnly). Other clients get the same error as from a standby.
const readOnlySetting = "default_transaction_read_only"

const (
	// clientsSQL counts the client sessions.
	clientsSQL = `SELECT count(*) FROM pg_stat_activity
 WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND application_name <> 'helios probe'`

	// busySQL counts the client sessions that are active, or were in the last $1 seconds.
	busySQL = clientsSQL + `
   AND (state <> 'idle' OR state_change > clock_timestamp() - make_interval(secs => $1))`

	// lateSQL counts the client sessions that a stop should wait for. Their transaction began more
	// than $2 seconds ago. And they did something in the last $1 seconds, or wait for the
	// confirmation of their commit. If the stop interrupted that wait, the client would not know
	// the outcome.
	lateSQL = clientsSQL + `
   AND state <> 'idle' AND (state_change > clock_timestamp() - make_interval(secs => $1) OR wait_event = 'SyncRep')
   AND coalesce(xact_start, query_start) <= clock_timestamp() - make_interval(secs => $2)`

	// lateWritesSQL counts the sessions of lateSQL that write or wait for their commit.
	lateWritesSQL = lateSQL + ` AND state = 'active' AND backend_xid IS NOT NULL`
)

// drain waits a moment until no client is active, so that a planned stop interrupts few statements.
// Then it makes the server refuse new writes: their clients get an error, and know that nothing was
// executed. Transactions that began before have up to drainLimit to finish, and writes that are
// being executed have up to lateLimit.
func (d *drainer) drain(ctx context.Context) {
	began := d.clock()
	d.awaitQuiet(ctx)
	if err := d.refuseWrites(ctx); err != nil {
		d.log.WarnContext(ctx, "could not make the server refuse writes before its stop: the stop may interrupt some", "error", err)
		return
	}
	refused := d.clock()
	wait.Until(ctx, drainPoll, func() (bool, error) {
		// Do not wait for a transaction that was already idle for lateLimit when the drain began.
		now, sql, since := d.clock(), lateSQL, began-lateLimit
		if now-refused > drainLimit {
			sql, since = lateWritesSQL, began
		}
		// Transactions that began after the refusal write nothing, so they do not count.
		late, err := d.sessions(ctx, sql, now-since, max(0, now-refused-refusalMargin))
		return (err == nil && late == 0) || d.clock()-refused >= lateLimit, nil
	})
}

// refusalMargin is how long a session may take to notice the refusal of writes.
const refusalMargin = 5 * time.Millisecond

// awaitQuiet waits until no client has been active for a moment, or up to quietLimit. If the query
// for active sessions is slow, it waits up to drainLimit.
func (d *drainer) awaitQuiet(ctx context.Context) {
	began, quiet := d.clock(), drainQuiet
	wait.Until(ctx, drainPoll, func() (bool, error) {
		looks := d.clock()
		busy, err := d.sessions(ctx, busySQL, quiet)
		// If this query is slow, the machine is busy, and drivers learn of the fence late too. So a
		// longer quiet moment is needed.
		looked := d.clock() - looks
		if err != nil || (busy == 0 && quiet >= 2*looked) {
			return true, nil //nolint:nilerr // a server that does not answer is not waited for
		}
		quiet = max(quiet, drainQuiet+2*looked)
		return d.clock()-began >= min(drainLimit, max(quietLimit, 4*looked)), nil
	})
}

// sessions runs sql, one of the statements above, and returns the number of client sessions that it
// counts.
func (d *drainer) sessions(ctx context.Context, sql string, times ...time.Duration) (n int, err error) {
	var secs []any
	for _, t := range times {
		secs = append(secs, t.Seconds())
	}
	err = d.probeConn.do(ctx, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, sql, secs...).Scan(&n) })
	return n, err
}

// refuseWrites makes new transactions read-only. The server accepts writes again after its next
// start or promotion, or when ensureSettings resets the setting.
func (d *drainer) refuseWrites(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, refuseBudget, fmt.Errorf("not done within %v", refuseBudget))
	defer cancel()
	if err := d.pg.Configure(map[string]string{readOnlySetting: "on"}); err != nil {
		return err
	}
	return d.probeConn.do(ctx, func(conn *pgx.Conn) error { return d.pg.ReloadOver(ctx, conn) })
}

// permitWrites undoes refuseWrites for the next start of a server that stops.
func (d *drainer) permitWrites(ctx context.Context) {
	if err := d.pg.Configure(map[string]string{readOnlySetting: "off"}); err != nil {
		d.log.WarnContext(ctx, "could not reset a setting: a server that is started by hand would refuse writes", "setting", readOnlySetting, "error", err)
	}
}

// endIdleSQL ends the other sessions that are in no transaction, and counts all other sessions.
const endIdleSQL = `SELECT count(CASE WHEN state = 'idle' THEN pg_terminate_backend(pid) ELSE true END)
  FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()`

// drainReplica gives the transactions on a standby up to lateLimit to finish. It begins a smart
// shutdown, which admits no new session, and ends each session between two transactions. Drivers
// repeat a single statement on another node, but cannot move a transaction.
func (d *drainer) drainReplica(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, lateLimit, errors.New("transactions are still open"))
	defer cancel()
	conn, err := d.pg.ConnectSafely(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // the server is stopping
	pid := d.pg.PID()
	if pid == 0 {
		return nil
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		return err
	}
	return wait.Until(ctx, drainPoll, func() (bool, error) {
		var left int
		err := conn.QueryRow(ctx, endIdleSQL).Scan(&left)
		return left == 0, err
	})
}

// otherWalsenders returns the process IDs of all walsenders except the one that serves this agent's
// relay.
func (d *drainer) otherWalsenders(ctx context.Context) (pids []int) {
	err := d.probeConn.do(ctx, func(conn *pgx.Conn) error {
		rows, err := conn.Query(ctx, "SELECT pid FROM pg_stat_replication WHERE application_name <> $1 OR client_addr IS NOT NULL", gateName)
		if err == nil {
			pids, err = pgx.CollectRows(rows, pgx.RowTo[int])
		}
		return err
	})
	if err != nil {
		return nil // the server may be stopping already
	}
	return pids
}
