package driver_test

import (
	"context"
	"database/sql"
	"errors"
	"math/rand/v2"
	"runtime/pprof"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// slowCommits are server settings that delay every commit after its record is written: the server
// then waits for other commits, to flush them together. The tests interrupt backends at random.
// With slowCommits and [linger], many of these backends are committing at that moment.
var slowCommits = map[string]string{"fsync": "on", "commit_delay": "2000", "commit_siblings": "0"}

// linger creates a deferred trigger that delays commits before their record is written.
func linger(t testing.TB, primary *pgtest.Node) {
	t.Helper()
	for _, sql := range []string{
		"CREATE FUNCTION linger() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.001); RETURN NULL; END'",
		`CREATE CONSTRAINT TRIGGER linger AFTER INSERT ON once DEFERRABLE INITIALLY DEFERRED
			FOR EACH ROW WHEN (NEW.part = 0) EXECUTE FUNCTION linger()`,
	} {
		pgtest.OK(t, primary.Exec(pgtest.Context(t), sql))
	}
}

// Backends are terminated and statements cancelled at random while programs write. Each call is
// executed at most once.
func TestNoCallIsExecutedTwiceWhenBackendsAreTerminated(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Settings: slowCommits})
	all := newCalls(t, c.Primary())
	linger(t, c.Primary())
	dbs, closeAll := openAllModes(t, c)
	killer := c.Primary().Conn(t)
	all.start(t, dbs, 8)
	did := map[string]int{}
	for all.done.Load() < int64(tier.Size(1000, 2000)) {
		all.awaitDone(t, 1+rand.Int64N(10))
		name, signal, which := "terminated", "pg_terminate_backend", "state = 'active'"
		switch rand.IntN(8) {
		case 0, 1:
			name, signal = "cancelled", "pg_cancel_backend"
		case 2:
			name, which = "terminated while idle", "state = 'idle'"
		case 3:
			name, which = "terminated in a transaction", "state LIKE 'idle in%'"
		}
		var n int
		pgtest.OK(t, killer.QueryRow(t.Context(), `SELECT count(`+signal+`(pid)) FROM (SELECT pid FROM pg_stat_activity
			WHERE backend_type = 'client backend' AND pid <> pg_backend_pid() AND `+which+`
			ORDER BY random() LIMIT 1) AS victim`).Scan(&n))
		did[name] += n
	}
	all.stop()
	retries := uint64(0)
	for _, db := range dbs {
		retries += harness.ClusterOf(t, db).Stats().Retries
	}
	closeAll()
	t.Logf("FIGURES terminations: %s; %d statements sent again", listed(did), retries)
	tally := all.audit(t, "terminations", c.Primary())
	onlyKinds(t, tally, "ok", "outcome unknown", "not committed", "session lost", "57014")
	if retries == 0 {
		t.Error("no statement was sent again after 57P01, which means that it was not executed")
	}
}

// Commits wait for a frozen standby, and the wait is cancelled. A commit that only the primary has
// must not return success.
func TestAnInterruptedWaitForAStandbyIsNotASuccess(t *testing.T) {
	tier.CI(t)
	const clients = 8
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	all := newCalls(t, c.Primary())
	replicated(t, c)
	dbs, closeAll := openAllModes(t, c, "failover_wait=1s", "probe_timeout=1s") // short, because the driver cannot resolve these outcomes
	standby, killer := c.Nodes[1], c.Primary().Conn(t)
	all.start(t, dbs, clients)
	t.Cleanup(func() { c.Thaw(standby) }) // runs before the cleanup that waits for the clients
	t.Cleanup(func() { listWaits(t, c.Primary()) })
	signals := 0
	for range tier.Size(6, 15) {
		pgtest.OK(t, c.Freeze(standby))
		frozen := all.next.Load() // the standby cannot receive the writes of calls that begin later
		for range 3 {
			awaitWaiting(t, c.Primary(), clients) // a client makes no further call while its commit waits
			signals += interruptWaiting(t, killer)
		}
		awaitWaiting(t, c.Primary(), clients)
		if told := all.ackedFrom(int(frozen)); len(told) > 0 {
			t.Errorf("writes of kind %v were acknowledged while no standby could have them", told)
		}
		pgtest.OK(t, c.Thaw(standby))
		all.awaitDone(t, 20)
	}
	all.stop()
	closeAll()
	t.Logf("FIGURES standby: %d waits for the standby were interrupted", signals)
	tally := all.audit(t, "interrupted waits", c.Primary())
	// A wait can end before the signal, because the standby confirmed the WAL before it froze. Then
	// the signal interrupts the next statement of that backend.
	onlyKinds(t, tally, "ok", "outcome unknown", "not committed", "session lost", "57014")
}

// A program sets synchronous_commit for a transaction or a session. The default level here does not
// wait for standbys. When the driver resolves the outcome, it must use the level of the program.
func TestACommitThatWaitedByItsOwnSettingIsUnknownWithoutAStandby(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t (n int)"))
	pgtest.OK(t, c.Configure(ctx, c.Primary(), map[string]string{"synchronous_standby_names": "nobody", "synchronous_commit": "local"}))
	killer := c.Primary().Conn(t)
	for _, params := range []string{"resolve=transactions", "resolve=all"} {
		db := open(t, c, params, "failover_wait=1s")
		for name, write := range map[string]func(db *sql.DB) error{
			"transaction": func(db *sql.DB) error {
				tx := beginTx(t, ctx, db, nil)
				defer tx.Rollback()
				harness.Exec(t, ctx, tx, "SET LOCAL synchronous_commit = on")
				harness.Exec(t, ctx, tx, "INSERT INTO t VALUES (1)")
				return tx.Commit()
			},
			"session": func(db *sql.DB) error {
				conn, err := db.Conn(ctx)
				pgtest.OK(t, err)
				defer conn.Close()
				harness.Exec(t, ctx, conn, "SET synchronous_commit = remote_apply")
				_, err = conn.ExecContext(ctx, "INSERT INTO t VALUES (1)")
				return err
			},
		} {
			result := make(chan error, 1)
			go func() { result <- write(db) }()
			awaitWaiting(t, c.Primary(), 1)
			harness.PgxExec(t, ctx, killer, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
			if err := <-result; !errors.Is(err, helios.ErrOutcomeUnknown) {
				t.Errorf("%s, %s: the write = %v, want %v", params, name, err, helios.ErrOutcomeUnknown)
			}
			// To resolve the outcome, the driver waited for standbys too. Its session must stop
			// waiting before the next write, because awaitWaiting counts all sessions that wait.
			awaitNoneWaiting(t, c.Primary())
		}
		pgtest.OK(t, db.Close())
	}
}

// awaitWaiting returns when at least n commits wait for a standby.
func awaitWaiting(t testing.TB, primary *pgtest.Node, n int) {
	t.Helper()
	pgtest.OK(t, primary.Await(pgtest.Context(t), "SELECT count(*) >= $1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'", n))
}

// awaitNoneWaiting returns when no commit waits for a standby.
func awaitNoneWaiting(t testing.TB, primary *pgtest.Node) {
	t.Helper()
	pgtest.OK(t, primary.Await(pgtest.Context(t), "SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')"))
}

// listWaits does nothing unless the test has failed. Then it logs the sessions on a node and the
// goroutines of this process.
func listWaits(t testing.TB, n *pgtest.Node) {
	t.Helper()
	if !t.Failed() {
		return
	}
	ctx := context.Background() // the test's context has ended
	conn, err := n.Connect(ctx)
	pgtest.OK(t, err)
	defer conn.Close(ctx)
	rows, err := conn.Query(ctx, `SELECT concat_ws(' ', pid, application_name, state, wait_event, 'for', clock_timestamp() - state_change, query)
		FROM pg_stat_activity WHERE backend_type IN ('client backend', 'walsender')`)
	pgtest.OK(t, err)
	sessions, err := pgx.CollectRows(rows, pgx.RowTo[string])
	pgtest.OK(t, err)
	var stacks strings.Builder
	pgtest.OK(t, pprof.Lookup("goroutine").WriteTo(&stacks, 1))
	t.Logf("sessions on %s:\n%s\ngoroutines:\n%s", n.Name, strings.Join(sessions, "\n"), stacks.String())
}

// interruptWaiting terminates or cancels each commit that waits for a standby. It returns their
// number when they have stopped waiting.
func interruptWaiting(t testing.TB, killer *pgx.Conn) int {
	t.Helper()
	type wait struct {
		PID int
		At  time.Time
	}
	ctx := pgtest.Context(t)
	// PostgreSQL does not read the two columns at the same moment, so wait_event may be newer than
	// xact_start.
	rows, err := killer.Query(ctx, "SELECT pid, xact_start FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND xact_start IS NOT NULL")
	pgtest.OK(t, err)
	waits, err := pgx.CollectRows(rows, pgx.RowToStructByPos[wait])
	pgtest.OK(t, err)
	for _, w := range waits {
		signal := "SELECT pg_terminate_backend($1)"
		if rand.IntN(2) == 0 {
			signal = "SELECT pg_cancel_backend($1)"
		}
		harness.PgxExec(t, ctx, killer, signal, w.PID)
	}
	for _, w := range waits {
		awaitGone(t, ctx, killer, w.PID, w.At)
	}
	return len(waits)
}

// awaitGone returns when the backend no longer waits for a standby in the transaction that began at
// this time.
func awaitGone(t testing.TB, ctx context.Context, killer *pgx.Conn, pid int, at time.Time) {
	t.Helper()
	harness.Await(t, "an interrupted commit to stop waiting", func() bool {
		var gone bool
		pgtest.OK(t, killer.QueryRow(ctx, `SELECT NOT EXISTS (SELECT FROM pg_stat_activity
			WHERE pid = $1 AND xact_start = $2 AND wait_event = 'SyncRep')`, pid, at).Scan(&gone))
		return gone
	})
}

// Idle backends are terminated. The driver notices that before it uses their connections, so no
// call fails.
func TestIdleBackendsAreTerminatedWithoutErrors(t *testing.T) {
	tier.Nightly(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	all := newCalls(t, c.Primary())
	dbs, closeAll := openAllModes(t, c)
	killed := 0
	for range ways { // enough rounds to use each way on each handle
		for _, db := range dbs {
			pgtest.OK(t, all.one(pgtest.Context(t), db))
			harness.Value[int](t, helios.WithConsistency(pgtest.Context(t), helios.Eventual), db, "SELECT 1")
		}
		killed += terminateAll(t, c.Primary()) + terminateAll(t, c.Nodes[1])
	}
	for _, db := range dbs {
		for _, n := range harness.ClusterOf(t, db).Status().Nodes {
			if n.State != "up" {
				t.Errorf("%s is %s (%s), want up", n.Name, n.State, n.Reason)
			}
		}
	}
	closeAll()
	t.Logf("FIGURES idle: %d idle backends were terminated", killed)
	onlyKinds(t, all.audit(t, "idle", c.Primary()), "ok")
}

// terminateAll terminates every client backend on a node and returns their number when they have
// ended. The driver may open new connections meanwhile.
func terminateAll(t testing.TB, n *pgtest.Node) int {
	t.Helper()
	ctx := pgtest.Context(t)
	killed := harness.ValueOf[[]int32](t, ctx, n, `SELECT coalesce(array_agg(pid) FILTER (WHERE pg_terminate_backend(pid)), '{}')
		FROM pg_stat_activity WHERE backend_type = 'client backend' AND application_name NOT IN ('pgtest', 'helios probe')`)
	pgtest.OK(t, n.Await(ctx, "SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid = ANY ($1))", killed))
	return len(killed)
}
