package driver_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// awaitRefused returns when the driver refuses a node. The parameter why is a part of the expected
// reason.
func awaitRefused(t testing.TB, db *sql.DB, n *pgtest.Node, why string) {
	t.Helper()
	known := harness.ClusterOf(t, db)
	harness.Await(t, n.Name+" to be refused", func() bool { return statusOf(known, n).State == "refused" })
	if reason := statusOf(known, n).Reason; !strings.Contains(reason, why) {
		t.Errorf("%s is refused with reason %q, want one with %q", n.Name, reason, why)
	}
}

// readsAvoid reads in sessions that have read or written before, and in new ones. It fails the test
// if n answers a read or a read fails.
func readsAvoid(t testing.TB, db *sql.DB, n *pgtest.Node) {
	t.Helper()
	ctx, known := pgtest.Context(t), harness.ClusterOf(t, db)
	before := statusOf(known, n).Reads
	for range 50 {
		harness.Value[int](t, ctx, db, "SELECT count(*) FROM t")
		harness.Value[int](t, helios.WithConsistency(ctx, helios.Eventual), db, "SELECT count(*) FROM t")
		harness.Value[int](t, helios.WithSession(ctx, helios.NewSession()), db, "SELECT count(*) FROM t")
	}
	if got := statusOf(known, n).Reads - before; got > 0 {
		t.Errorf("%d reads ran on %s, want none", got, n.Name)
	}
	if err := db.QueryRowContext(helios.Node(ctx, n.Addr()), "SELECT 1").Scan(new(int)); err == nil || !helios.SafeToRetry(err) {
		t.Errorf("a read on the refused node %s = %v, want an error with SafeToRetry", n.Name, err)
	}
}

// idsOn returns how many rows with this id a node has.
func idsOn(t testing.TB, n *pgtest.Node, id int) int {
	t.Helper()
	return harness.ValueOf[int](t, pgtest.Context(t), n, "SELECT count(*) FROM t WHERE id = $1", id)
}

// Two replicas are promoted when the primary crashes. Both are primaries on the same timeline, so
// the driver cannot know which one is right. Neither gets a write until one is removed or stopped.
func TestTwoPrimariesOfOneTimelineGetNoWrites(t *testing.T) {
	tier.Nightly(t)
	for name, decide := range map[string]func(*pgtest.Cluster, *helios.Cluster) error{
		"one is removed": func(c *pgtest.Cluster, known *helios.Cluster) error {
			return known.RemoveReplica(context.Background(), c.Nodes[2].Addr())
		},
		"one is stopped": func(c *pgtest.Cluster, _ *helios.Cluster) error {
			return c.Stop(context.Background(), c.Nodes[2], pgctl.Fast)
		},
	} {
		t.Run(name, func(t *testing.T) { splitBrain(t, decide) })
	}
}

func splitBrain(t *testing.T, decide func(*pgtest.Cluster, *helios.Cluster) error) {
	c := pgtest.New(t, pgtest.Options{Replicas: 3})
	ctx := pgtest.Context(t)
	db := open(t, c, "probe_interval=50ms", "failover_wait=300ms")
	patient := open(t, c, "probe_interval=50ms", "failover_wait=50s")
	known := harness.ClusterOf(t, db)
	harness.Exec(t, ctx, patient, "CREATE TABLE t (id int)")
	harness.Exec(t, ctx, patient, "INSERT INTO t VALUES (1)")
	harness.Value[int](t, ctx, db, "SELECT count(*) FROM t") // a handle starts its probes at its first use
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	kept, other, replica := c.Nodes[1], c.Nodes[2], c.Nodes[3]
	pgtest.OK(t, c.Kill(c.Primary()))
	pgtest.OK(t, errors.Join(c.Promote(ctx, kept), c.Promote(ctx, other), c.FollowOne(ctx, replica, kept)))

	harness.Await(t, "the driver to notice the split and the replica's new timeline", func() bool {
		return known.Status().Split && harness.ClusterOf(t, patient).Status().Split && statusOf(known, replica).Timeline == 2
	})
	wrote := make(chan error, 1)
	go func() {
		_, err := patient.ExecContext(ctx, "INSERT INTO t VALUES (3)")
		wrote <- err
	}()
	refusesWrites(t, db, known, other)
	pgtest.OK(t, c.Freeze(other)) // the driver must still refuse writes, because this primary may come back
	harness.Await(t, "the frozen primary to be down", func() bool { return statusOf(known, other).State == "down" })
	refusesWrites(t, db, known, other)
	pgtest.OK(t, c.Thaw(other))
	awaitRefused(t, db, other, "two primaries")
	readsAvoid(t, db, other)
	if err := db.QueryRowContext(helios.Primary(ctx), "SELECT 1").Scan(new(int)); !errors.Is(err, helios.ErrSplitBrain) {
		t.Errorf("a read that needs the primary = %v, want ErrSplitBrain", err)
	}
	if a, b := idsOn(t, kept, 2)+idsOn(t, kept, 3), idsOn(t, other, 2)+idsOn(t, other, 3); a+b > 0 {
		t.Errorf("%d and %d writes ran on the two primaries, want none", a, b)
	}

	pgtest.OK(t, decide(c, known))
	pgtest.OK(t, decide(c, harness.ClusterOf(t, patient)))
	pgtest.OK(t, <-wrote)
	harness.Await(t, "the other handle to write", func() bool {
		_, err := db.ExecContext(ctx, "INSERT INTO t VALUES (4)")
		return err == nil
	})
	if a, b := idsOn(t, kept, 3), idsOn(t, kept, 4); a != 1 || b != 1 {
		t.Errorf("the remaining primary has %d and %d of the two rows, want one of each", a, b)
	}
	if st := known.Status(); st.Split || st.Primary != kept.Addr() {
		t.Errorf("the primary is %s, split %v; want %s", st.Primary, st.Split, kept.Addr())
	}
}

// refusesWrites checks that writes fail in a split cluster.
func refusesWrites(t testing.TB, db *sql.DB, known *helios.Cluster, n *pgtest.Node) {
	t.Helper()
	ctx := pgtest.Context(t)
	for range 3 {
		_, err := db.ExecContext(ctx, "INSERT INTO t VALUES (2)")
		if !errors.Is(err, helios.ErrSplitBrain) || !helios.SafeToRetry(err) {
			t.Errorf("a write = %v, want ErrSplitBrain and SafeToRetry", err)
		}
		tx := beginTx(t, ctx, db, nil)
		if _, err := tx.ExecContext(ctx, "INSERT INTO t VALUES (2)"); !errors.Is(err, helios.ErrSplitBrain) {
			t.Errorf("a write in a transaction = %v, want ErrSplitBrain", err)
		}
		pgtest.OK(t, tx.Rollback())
	}
	if st := known.Status(); !st.Split || st.Primary != "" {
		t.Errorf("%s is %s, the primary is %q, split %v; want a split and no primary", n.Name, statusOf(known, n).State, st.Primary, st.Split)
	}
}

// The promoted replica had less WAL than the other replica. The other replica shows rows that the
// new timeline does not have, so the driver must not read from it.
func TestAReplicaPastTheForkIsNotRead(t *testing.T) {
	tier.CI(t)
	for name, attributes := range map[string]string{
		"by a superuser":            "SUPERUSER",
		"by a member of pg_monitor": "IN ROLE pg_monitor",
		"by an ordinary user":       "",
	} {
		t.Run(name, func(t *testing.T) { pastTheFork(t, attributes) })
	}
}

func pastTheFork(t *testing.T, attributes string) {
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	ctx := pgtest.Context(t)
	next, astray := c.Nodes[1], c.Nodes[2]
	pgtest.OK(t, c.CreateUser(ctx, "app", attributes))
	for _, sql := range []string{"CREATE TABLE t (id int)", "GRANT ALL ON t TO app"} {
		pgtest.OK(t, c.Primary().Exec(ctx, sql))
	}
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	db := openAs(t, c, "app", "probe_interval=50ms")
	known := harness.ClusterOf(t, db)
	harness.Exec(t, ctx, db, "INSERT INTO t VALUES (1)")
	pgtest.OK(t, next.WaitReplayed(ctx, known.Token().LSN))
	pgtest.OK(t, c.Configure(ctx, next, map[string]string{"primary_conninfo": ""})) // it receives no more WAL
	pgtest.OK(t, next.Await(ctx, "SELECT NOT EXISTS (SELECT FROM pg_stat_wal_receiver)"))
	harness.Exec(t, ctx, db, "INSERT INTO t VALUES (2)")
	lost := known.Token().LSN
	pgtest.OK(t, astray.WaitReplayed(ctx, lost))
	harness.Await(t, "the driver to see what the other replica has replayed", func() bool { return statusOf(known, astray).ReplayLSN >= lost })
	seen := time.Now()
	harness.Await(t, "the driver to probe the next primary while it is a replica", func() bool {
		st := statusOf(known, next)
		return st.SeenAt.Add(-st.RTT).After(seen)
	})
	pgtest.OK(t, c.Kill(c.Primary()))
	pgtest.OK(t, errors.Join(c.Promote(ctx, next), c.FollowOne(ctx, astray, next)))

	awaitRefused(t, db, astray, "past the switch")
	if err := db.QueryRowContext(ctx, "SELECT count(*) FROM t").Scan(new(int)); !errors.Is(err, helios.ErrWriteLost) {
		t.Errorf("the first read of the session that lost its write = %v, want ErrWriteLost", err)
	}
	readsAvoid(t, db, astray)

	late := openAs(t, c, "app", "probe_interval=50ms") // a new handle, which does not know the state before the failover
	harness.Exec(t, ctx, late, "INSERT INTO t VALUES (3)")
	if attributes == "SUPERUSER" { // only a superuser can read where the timeline began
		awaitRefused(t, late, astray, "past the switch")
		readsAvoid(t, late, astray)
	}
	for range 50 {
		if n := harness.Value[int](t, ctx, late, "SELECT count(*) FROM t WHERE id = 2"); n != 0 {
			t.Fatal("a read of a session that wrote returned a lost row")
		}
	}
}

// The driver does not use a server of another cluster, whether the DSN names it first or AddReplica
// adds it later.
func TestANodeOfAnotherClusterIsNotUsed(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	foreign := pgtest.New(t, pgtest.Options{Foreign: true})
	ctx := pgtest.Context(t)
	stranger := foreign.Primary()
	for _, n := range []*pgtest.Node{c.Primary(), stranger} {
		pgtest.OK(t, n.Exec(ctx, "CREATE TABLE t (id int)"))
	}
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	named := harness.OpenDSN(t, strings.Replace(c.DSN("probe_interval=50ms"), c.Primary().Addr(), stranger.Addr()+","+c.Primary().Addr(), 1))
	added := open(t, c, "probe_interval=50ms")
	pgtest.OK(t, harness.ClusterOf(t, added).AddReplica(ctx, stranger.Addr()))
	for _, db := range []*sql.DB{named, added} {
		harness.Exec(t, ctx, db, "INSERT INTO t VALUES (1)")
		awaitRefused(t, db, stranger, "another cluster")
		for range 20 {
			harness.Exec(t, ctx, db, "INSERT INTO t VALUES (1)")
		}
		readsAvoid(t, db, stranger)
		if st := statusOf(harness.ClusterOf(t, db), stranger); st.Writes != 0 || st.Reads != 0 {
			t.Errorf("%d writes and %d reads ran on the other cluster's node, want none", st.Writes, st.Reads)
		}
		pgtest.OK(t, harness.ClusterOf(t, db).RemoveReplica(ctx, stranger.Addr()))
	}
	if n := idsOn(t, stranger, 1); n != 0 {
		t.Errorf("the other cluster's node has %d rows, want none", n)
	}

	one := strings.Split(c.DSN("failover_wait=100ms", "probe_interval=50ms"), ",") // a DSN with one host of each cluster
	even := harness.OpenDSN(t, one[0]+","+stranger.Addr()+one[1][strings.Index(one[1], "/"):])
	if _, err := even.ExecContext(ctx, "INSERT INTO t VALUES (1)"); err == nil || !strings.Contains(err.Error(), "different clusters") {
		t.Errorf("a write with one host of each of two clusters = %v, want an error that names different clusters", err)
	}
}

// A primary was fenced for a switchover. After another node was promoted, the fence of the old
// primary is removed. The old primary gets no statements.
func TestAFencedPrimaryThatIsUnfencedLaterGetsNoWrites(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	ctx := pgtest.Context(t)
	db := open(t, c, "probe_interval=50ms")
	l := startLoad(t, db, 4, 2, 4)
	l.awaitWrites(t, 50)
	old, next := c.Primary(), c.Nodes[1]
	pgtest.OK(t, c.Fence(ctx, old))
	pgtest.OK(t, old.Await(ctx, "SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_xid IS NOT NULL)"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	pgtest.OK(t, errors.Join(c.Promote(ctx, next), c.Follow(ctx, next)))
	l.awaitWrites(t, 50)
	awaitRefused(t, db, old, "timeline")
	begunLater := l.next.Load()
	pgtest.OK(t, c.Unfence(ctx, old))
	pgtest.OK(t, old.Await(ctx, "SELECT current_setting('default_transaction_read_only') = 'off'"))
	before := statusOf(harness.ClusterOf(t, db), old)
	late := open(t, c, "probe_interval=50ms")
	for range 20 {
		mustNotRunOn(t, late, old)
	}
	l.awaitWrites(t, 200)
	l.stop()
	if st := statusOf(harness.ClusterOf(t, db), old); st.State != "refused" || st.Writes != before.Writes || st.Reads != before.Reads {
		t.Errorf("the old primary is %s; it executed %d writes and %d reads after its fence was removed, want none",
			st.State, st.Writes-before.Writes, st.Reads-before.Reads)
	}
	for id := range idsOf(t, old) {
		if max(id, -id) > begunLater {
			t.Errorf("id %d was written to the old primary after the switchover", id)
		}
	}
	l.allow(t)
	l.verify(t, next)
}
