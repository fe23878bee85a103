package driver_test

import (
	"context"
	"database/sql"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// quickProbes are DSN parameters. With them the driver marks a node as down after little more than
// one second, and closes its connections after one more second. With shorter times, the driver
// could take a newly promoted server for a failed one, because all clients connect to it at once.
var quickProbes = []string{"probe_interval=200ms", "probe_timeout=1s"}

// timed runs f and logs its duration.
func timed(t testing.TB, what string, f func()) {
	t.Helper()
	begun := time.Now()
	f()
	t.Logf("FIGURES black hole: %s took %v", what, time.Since(begun).Round(time.Millisecond))
}

// The network holds back all packets to and from the primary while statements, transactions and
// sessions run on it. Another node is promoted. Later the held packets are delivered.
func TestFailoverFromAPrimaryInABlackHole(t *testing.T) {
	tier.Nightly(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2, Proxied: true})
	all := newCalls(t, c.Primary())
	replicated(t, c)
	dbs, closeAll := openAllModes(t, c, append(quickProbes, "failover_wait=3m")...)
	db := dbs[0]
	ctx := pgtest.Context(t)
	old, next := c.Primary(), c.Nodes[1]
	all.start(t, dbs, 8)
	all.awaitDone(t, 200)
	ended := openTransactions(t, db, 3)
	mine := helios.WithSession(ctx, helios.NewSession())
	harness.Exec(t, mine, db, "INSERT INTO aside VALUES (4)")

	old.Proxy.BlackHole()
	swallowed := time.Now()
	committed := make(chan error, 1)
	go func() { committed <- ended[0].Commit() }()
	timed(t, "Rollback", func() { pgtest.OK(t, ended[1].Rollback()) })
	timed(t, "a statement with a deadline", func() {
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		if _, err := db.ExecContext(short, "INSERT INTO aside VALUES (5)"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a write with a deadline = %v, want DeadlineExceeded", err)
		}
	})
	timed(t, "reads", func() {
		for range 50 {
			if n := harness.Value[int](t, mine, db, "SELECT count(*) FROM aside WHERE n = 4"); n != 1 {
				t.Errorf("the session that wrote a row reads %d rows, want 1", n)
			}
			harness.Value[int](t, helios.WithConsistency(ctx, helios.Eventual), db, "SELECT count(*) FROM once")
		}
	})
	harness.Await(t, "calls on the old primary to end", func() bool {
		return statusOf(harness.ClusterOf(t, db), old).Conns.Busy == 1 // the third transaction has sent nothing since the fault
	})
	t.Logf("FIGURES black hole: all calls on the old primary had ended after %v", time.Since(swallowed).Round(time.Millisecond))
	if _, err := ended[2].ExecContext(ctx, "INSERT INTO aside VALUES (6)"); !errors.Is(err, helios.ErrSessionLost) || !helios.SafeToRetry(err) {
		t.Errorf("the next statement of a cut-off transaction = %v, want ErrSessionLost and SafeToRetry", err)
	}
	if err := ended[2].Commit(); !errors.Is(err, helios.ErrNotCommitted) {
		t.Errorf("Commit of a transaction that was cut off = %v, want ErrNotCommitted", err)
	}

	pgtest.OK(t, c.Promote(ctx, next))
	promoted := time.Now()
	harness.Exec(t, ctx, db, "INSERT INTO aside VALUES (7)")
	t.Logf("FIGURES black hole: the first write after the promotion returned after %v", time.Since(promoted).Round(time.Millisecond))
	timed(t, "Commit, once there is a primary", func() { committedOrNot(t, <-committed, next) })
	pgtest.OK(t, c.Follow(ctx, next))
	all.awaitDone(t, 200)

	began := all.next.Load()
	pgtest.OK(t, old.Proxy.Heal()) // the server receives the packets that the network held back, and answers them
	harness.Await(t, "the old primary to be refused", func() bool { return statusOf(harness.ClusterOf(t, db), old).State == "refused" })
	all.awaitDone(t, 200)
	all.stop()
	closeAll()
	tally := all.audit(t, "black hole", next)
	onlyKinds(t, tally, "ok", "outcome unknown", "not committed", "session lost")
	left := harness.ValueOf[int](t, ctx, old, "SELECT count(*) FROM once WHERE id >= $1", began)
	if left > 0 {
		t.Errorf("the old primary has %d rows of calls that began after it was reachable again, want 0", left)
	}
}

// committedOrNot compares the result of a Commit during a black hole with the rows of the new
// primary.
func committedOrNot(t testing.TB, result error, next *pgtest.Node) {
	t.Helper()
	rows := harness.ValueOf[int](t, pgtest.Context(t), next, "SELECT count(*) FROM aside WHERE n = 1")
	switch {
	case result == nil && rows != 1:
		t.Error("Commit in a black hole succeeded, but the new primary does not have the row")
	case errors.Is(result, helios.ErrNotCommitted) && rows != 0:
		t.Errorf("Commit in a black hole = %v, but the new primary has the row", result)
	case result != nil && !errors.Is(result, helios.ErrNotCommitted) && !errors.Is(result, helios.ErrOutcomeUnknown):
		t.Errorf("Commit in a black hole = %v, want nil, ErrNotCommitted or ErrOutcomeUnknown", result)
	}
	t.Logf("FIGURES black hole: Commit returned %v", result)
}

// openTransactions begins n transactions with the numbers 1 to n. Each has inserted its number into
// the table named "aside".
func openTransactions(t testing.TB, db *sql.DB, n int) []*sql.Tx {
	t.Helper()
	harness.Exec(t, pgtest.Context(t), db, "CREATE TABLE IF NOT EXISTS aside (n int)")
	all := make([]*sql.Tx, n)
	for i := range all {
		tx := beginTx(t, context.Background(), db, nil)
		harness.Exec(t, pgtest.Context(t), tx, "INSERT INTO aside VALUES ($1)", i+1)
		all[i] = tx
	}
	return all
}

// The network holds back packets to the primary, and delivers them after the driver has closed its
// connections. The server then executes statements that no client waits for. Their effects must not
// contradict the results that the programs have received.
func TestStatementsDeliveredLateContradictNoResult(t *testing.T) {
	tier.Nightly(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Proxied: true})
	all := newCalls(t, c.Primary())
	dbs, closeAll := openAllModes(t, c, "probe_interval=50ms", "probe_timeout=300ms", "failover_wait=3m")
	proxy := c.Primary().Proxy
	all.start(t, dbs, 12)
	for range 12 {
		all.awaitDone(t, 1+rand.Int64N(30))
		proxy.BlackHole()
		for _, db := range dbs {
			harness.Await(t, "the primary to be marked as down", func() bool {
				st := statusOf(harness.ClusterOf(t, db), c.Primary())
				return st.State == "down" && st.Conns.Busy == 0
			})
		}
		pgtest.OK(t, proxy.Heal())
	}
	all.awaitDone(t, 100)
	all.stop()
	resolved := uint64(0)
	for _, db := range dbs {
		resolved += harness.ClusterOf(t, db).Stats().Resolved
	}
	closeAll()
	t.Logf("FIGURES late delivery: %d unknown outcomes were resolved", resolved)
	onlyKinds(t, all.audit(t, "late delivery", c.Primary()), "ok", "outcome unknown", "not committed", "session lost")
}

// A replica stops answering while reads run on it. Other nodes answer these reads and all later
// ones.
func TestReadsLeaveAReplicaInABlackHole(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2, Proxied: true})
	db := open(t, c, quickProbes...)
	known := harness.ClusterOf(t, db)
	ctx := pgtest.Context(t)
	silent := c.Nodes[1]
	readers := startReaders(t, db, 8)
	awaitRoles(t, known, c.Primary(), 2)
	awaitReads(t, known, silent, 100)

	silent.Proxy.BlackHole()
	swallowed := time.Now()
	timed(t, "reads on a replica that fell silent", func() {
		harness.Await(t, "the reads under way to end", func() bool { return statusOf(known, silent).Conns.Busy == 0 && statusOf(known, silent).State == "down" })
	})
	awaitReads(t, known, c.Nodes[2], 200)
	before := statusOf(known, silent).Reads
	timed(t, "a read with a deadline", func() { harness.Value[int](t, ctx, db, "SELECT 1") })
	if n := statusOf(known, silent).Reads - before; n > 0 {
		t.Errorf("%d reads were answered by the silent replica", n)
	}
	short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
	defer cancel()
	if err := known.RemoveReplica(short, silent.Addr()); err != nil {
		t.Errorf("RemoveReplica of a silent replica on which no statement runs = %v, want nil", err)
	}
	pgtest.OK(t, known.AddReplica(ctx, silent.Addr()))
	pgtest.OK(t, silent.Proxy.Heal())
	awaitReads(t, known, silent, 100)
	t.Logf("FIGURES silent replica: it took reads again %v after it fell silent", time.Since(swallowed).Round(time.Millisecond))
	readers.succeeded(t, "reads")
}

// A silence shorter than the probe timeout delays statements and has no other effect.
func TestAShortSilenceOnlyDelaysStatements(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Proxied: true})
	all := newCalls(t, c.Primary())
	dbs, closeAll := openAllModes(t, c, "probe_timeout=30s")
	witness := open(t, c, "probe_timeout=30s")
	pgtest.OK(t, witness.Ping())
	all.start(t, dbs, 6)
	for range 5 {
		all.awaitDone(t, 30)
		for _, n := range c.Nodes {
			n.Proxy.BlackHole()
		}
		short, cancel := context.WithTimeout(pgtest.Context(t), 50*time.Millisecond)
		if err := witness.PingContext(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Ping in a black hole = %v, want DeadlineExceeded", err)
		}
		cancel()
		for _, n := range c.Nodes {
			pgtest.OK(t, n.Proxy.Heal())
		}
	}
	all.awaitDone(t, 100)
	all.stop()
	closeAll()
	pgtest.OK(t, witness.Close())
	onlyKinds(t, all.audit(t, "short silences", c.Primary()), "ok")
}

// Close of the handle does not wait for servers that do not answer.
func TestCloseInABlackHoleReturnsAtOnce(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Proxied: true})
	db := open(t, c, "pool_max_conns=12")
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, db, "CREATE TABLE t (n int)")
	txs := openTransactions(t, db, 2)
	pinned := conn(t, db)
	harness.Exec(t, ctx, pinned, "SET work_mem = '6MB'")
	harness.Exec(t, ctx, db, "INSERT INTO t VALUES (1)") // flushes the WAL of the open transactions too
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	var waiting sync.WaitGroup
	for range 4 {
		waiting.Go(func() {
			if _, err := db.ExecContext(context.Background(), "INSERT INTO t SELECT 1 FROM pg_sleep(55)"); !errors.Is(err, helios.ErrOutcomeUnknown) {
				t.Errorf("a write whose handle was closed = %v, want ErrOutcomeUnknown", err)
			}
		})
		waiting.Go(func() {
			if err := db.QueryRowContext(context.Background(), "SELECT 1 FROM pg_sleep(55)").Scan(new(int)); err == nil {
				t.Error("a read whose handle was closed succeeded")
			}
		})
	}
	for _, n := range c.Nodes {
		pgtest.OK(t, n.Await(ctx, "SELECT count(*) = 4 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
		n.Proxy.BlackHole()
	}
	timed(t, "Close", func() { pgtest.OK(t, db.Close()) })
	waiting.Wait()
	for _, tx := range txs {
		if err := tx.Commit(); err == nil {
			t.Error("Commit after Close succeeded")
		}
	}
	if _, err := pinned.ExecContext(ctx, "SELECT 1"); err == nil {
		t.Error("a pinned session executed a statement after Close")
	}
}

// A handle is opened while the primary does not answer. It reads at once, and writes as soon as
// another node is promoted.
func TestAHandleOpenedWithoutAPrimaryReadsAndWaitsToWrite(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2, Proxied: true})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t (n int)"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	c.Primary().Proxy.BlackHole()
	db := open(t, c, append(quickProbes, "failover_wait=30s")...)
	timed(t, "the first read", func() { harness.Value[int](t, ctx, db, "SELECT count(*) FROM t") })
	impatient := open(t, c, append(quickProbes, "failover_wait=100ms")...)
	if _, err := impatient.ExecContext(ctx, "INSERT INTO t VALUES (1)"); !errors.Is(err, helios.ErrNoPrimary) || !helios.SafeToRetry(err) {
		t.Errorf("a write while the primary is silent = %v, want ErrNoPrimary and SafeToRetry", err)
	}
	wrote := make(chan error, 1)
	go func() {
		_, err := db.ExecContext(ctx, "INSERT INTO t VALUES (2)")
		wrote <- err
	}()
	pgtest.OK(t, c.Promote(ctx, c.Nodes[1]))
	pgtest.OK(t, <-wrote)
	if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t WHERE n = 2"); n != 1 {
		t.Errorf("%d rows of the write that waited, want 1", n)
	}
}
