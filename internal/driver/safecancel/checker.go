package safecancel

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/wait"
)

// ErrCommitting means that no cancel request was sent, because the session may be committing.
var ErrCommitting = errors.New("the statement was not cancelled, because its commit may be waiting for a synchronous standby")

// unchecked is the context key of Unchecked.
type unchecked struct{}

// Unchecked returns a context for the cancel request of a statement that commits no write.
func Unchecked(ctx context.Context) context.Context { return context.WithValue(ctx, unchecked{}, true) }

// A Checker checks the cancel requests to one server.
type Checker struct {
	// Connect opens a connection as the user of the checked sessions. It is used for one check.
	Connect func(context.Context) (*pgconn.PgConn, error)
	// Needed is true if the server has synchronous standbys. Otherwise nothing is checked.
	Needed atomic.Bool
	// Blind is true if a pooler hides the process IDs of sessions. Each of them may then be committing.
	Blind atomic.Bool
}

// Install changes config, so that the cancel requests of its connection are checked. A request that
// must not be sent fails with [ErrCommitting].
func (c *Checker) Install(config *pgconn.Config) {
	var pid atomic.Uint32
	var connected atomic.Bool
	dial, lookup, after := config.DialFunc, config.LookupFunc, config.AfterConnect
	config.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		if after != nil {
			if err := after(ctx, conn); err != nil {
				return err
			}
		}
		if connected.CompareAndSwap(false, true) {
			pid.Store(conn.PID())
		}
		return nil
	}
	// A cancel request looks up no name. So this is a program that makes another connection with a copy
	// of config. Its dials cannot be told from cancel requests, and must not fail.
	config.LookupFunc = func(ctx context.Context, host string) ([]string, error) {
		pid.Store(0)
		return lookup(ctx, host)
	}
	config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		socket, err := dial(ctx, network, addr) // first, so that the request follows the check at once
		session := pid.Load()
		if err == nil && session != 0 && c.Needed.Load() && ctx.Value(unchecked{}) == nil && c.mayCommit(ctx, session) {
			socket.Close() //nolint:errcheck // nothing was sent
			return nil, ErrCommitting
		}
		return socket, err
	}
}

// TrackedSQL is a condition on a row of pg_stat_activity. Unless it is true, the row cannot rule out a
// commit. With track_activities off, the state is "disabled" and has no time (pgstat_report_activity), and
// PostgreSQL 13 reports no wait event (pgstat_report_wait_start in pgstat.h). Both columns are NULL for a
// session that the user may not see.
const TrackedSQL = `(state <> 'disabled' OR wait_event IS NOT NULL)`

const (
	// checkLimit is the time limit of a check.
	checkLimit = 2 * time.Second
	// A statement that began less than youngAge ago is likely to commit very soon.
	youngAge = 50 * time.Millisecond
	// maxLooks is how often a check looks at a session that may be about to wait for a standby.
	maxLooks = 5

	// stateSQL returns whether a session waits for a standby, and whether it may soon do so: it writes WAL,
	// its statement is young, or it is not tracked. A role that is set for the user by default may not see
	// the user's sessions.
	stateSQL = `SET ROLE NONE; SELECT pg_catalog.bool_or(wait_event = 'SyncRep'), pg_catalog.bool_or(wait_event ~* '^(wal|commit|twophase)'` +
		` OR state = 'active' AND state_change > pg_catalog.clock_timestamp() - interval '%d ms' OR ` + TrackedSQL + ` IS NOT TRUE)` +
		` FROM pg_catalog.pg_stat_activity WHERE pid = %d`
)

// mayCommit reports whether a session may be in a commit. If the server cannot be asked, that is assumed.
// It is not assumed if the user may never ask, because then no write could be cancelled.
func (c *Checker) mayCommit(ctx context.Context, pid uint32) bool {
	if c.Blind.Load() {
		return true
	}
	ctx, cancel := context.WithTimeoutCause(ctx, checkLimit, fmt.Errorf("no answer within %v", checkLimit))
	defer cancel()
	conn, err := c.Connect(ctx)
	if err != nil {
		return true
	}
	defer conn.Close(ctx) //nolint:errcheck // it was only queried
	for range maxLooks {
		results, err := conn.Exec(ctx, fmt.Sprintf(stateSQL, youngAge.Milliseconds(), pid)).ReadAll()
		if refused, ok := errors.AsType[*pgconn.PgError](err); ok && strings.HasPrefix(refused.Code, "42") {
			return false
		}
		if err != nil || len(results) != 2 || len(results[1].Rows) != 1 || len(results[1].Rows[0]) != 2 {
			return true
		}
		row := results[1].Rows[0]
		if waits, soon := string(row[0]) == "t", string(row[1]) == "t"; waits || !soon {
			return waits
		}
		if wait.For(ctx, youngAge) != nil {
			break
		}
	}
	return true
}
