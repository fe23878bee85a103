package driver_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/router"
)

// startReaders reads through one handle from several goroutines until they are stopped.
func startReaders(t testing.TB, db *sql.DB, readers int) *watched {
	t.Helper()
	return observe(t, readers, func(ctx context.Context) error {
		return db.QueryRowContext(ctx, "SELECT count(*) FROM pg_class WHERE oid < $1", 1000).Scan(new(int))
	})
}

// awaitReads returns when a node has answered n more reads.
func awaitReads(t testing.TB, known *helios.Cluster, node *pgtest.Node, n uint64) {
	t.Helper()
	before := known.Stats().Reads[node.Addr()]
	harness.Await(t, "more reads on "+node.Name, func() bool { return known.Stats().Reads[node.Addr()] >= before+n })
}

// Replicas are added and removed with AddReplica and RemoveReplica while programs read. No read
// fails.
func TestReplicasAreAddedAndRemovedUnderLoad(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	db := harness.OpenDSN(t, c.DSNOf(c.Nodes[:2]))
	known := harness.ClusterOf(t, db)
	ctx := pgtest.Context(t)
	readers := startReaders(t, db, 8)
	awaitRoles(t, known, c.Primary(), 1)
	second := c.Nodes[2]
	for range 5 {
		pgtest.OK(t, known.AddReplica(ctx, second.Addr()))
		if err := known.AddReplica(ctx, second.Addr()); err == nil {
			t.Error("AddReplica added a node a second time")
		}
		awaitReads(t, known, second, 100)
		pgtest.OK(t, known.RemoveReplica(ctx, second.Addr()))
		if n := len(known.Status().Nodes); n != 2 {
			t.Errorf("the driver has %d nodes after one of three was removed, want 2", n)
		}
		pgtest.OK(t, second.Await(ctx, noDriverConnections))
	}
	if err := known.RemoveReplica(ctx, c.Primary().Addr()); err == nil {
		t.Error("RemoveReplica removed the primary")
	}
	if err := known.RemoveReplica(ctx, second.Addr()); err == nil {
		t.Error("RemoveReplica of an unknown node succeeded")
	}
	readers.succeeded(t, "reads")
}

// RemoveReplica returns when no statement runs on the node, or when the context of the call ends.
func TestARemovalWaitsForTheStatementsOfTheNode(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	db := open(t, c)
	known := harness.ClusterOf(t, db)
	ctx := pgtest.Context(t)
	replica := c.Nodes[1]
	pgtest.OK(t, db.PingContext(ctx))
	awaitRoles(t, known, c.Primary(), 1)

	rows, err := db.QueryContext(helios.Node(ctx, replica.Addr()), "SELECT * FROM generate_series(1, 100000)")
	pgtest.OK(t, err)
	defer rows.Close()
	rows.Next()
	removed := make(chan error)
	go func() { removed <- known.RemoveReplica(ctx, replica.Addr()) }()
	harness.Await(t, "the node to disappear from the status", func() bool { return len(known.Status().Nodes) == 1 })
	n := 1
	for rows.Next() {
		n++
	}
	if err := rows.Err(); err != nil || n != 100000 {
		t.Errorf("the running statement returned %d rows and error %v, want all 100000 rows", n, err)
	}
	pgtest.OK(t, rows.Close())
	pgtest.OK(t, <-removed)
	if harness.Value[bool](t, ctx, db, "SELECT pg_is_in_recovery()") {
		t.Error("a read went to the removed replica")
	}
}

// While all replicas are down, reads go to the primary. When the replicas are back, reads go to
// them again.
func TestReadsGoToThePrimaryWhileAllReplicasAreDown(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	db := open(t, c, "probe_interval=100ms")
	known := harness.ClusterOf(t, db)
	ctx := pgtest.Context(t)
	readers := startReaders(t, db, 8)
	awaitRoles(t, known, c.Primary(), 2)
	awaitReads(t, known, c.Nodes[1], 50)
	awaitReads(t, known, c.Nodes[2], 50)

	for _, n := range c.Replicas() {
		pgtest.OK(t, c.Kill(n))
	}
	awaitReads(t, known, c.Primary(), 200)
	awaitRoles(t, known, c.Primary(), 0)
	strict := open(t, c, "replica_fallback=error")
	pgtest.OK(t, strict.PingContext(ctx))
	if err := strict.QueryRowContext(ctx, "SELECT 1").Scan(new(int)); !errors.Is(err, helios.ErrNoReplica) {
		t.Errorf("replica_fallback=error: a read without replicas = %v, want ErrNoReplica", err)
	}
	for _, n := range c.Replicas() {
		pgtest.OK(t, c.Start(ctx, n))
	}
	back := time.Now()
	awaitReads(t, known, c.Nodes[1], 100)
	awaitReads(t, known, c.Nodes[2], 100)
	t.Logf("FIGURES replicas: both answered reads %v after they were back", time.Since(back).Round(time.Millisecond))
	readers.succeeded(t, "reads")
}

// With every balance method, both replicas answer reads and the primary does not.
func TestEveryBalanceSpreadsReads(t *testing.T) {
	tier.Nightly(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	for _, balance := range []string{"round_robin", "least_conns", "latency", "random"} {
		t.Run(balance, func(t *testing.T) {
			db := open(t, c, "balance="+balance)
			known := harness.ClusterOf(t, db)
			pgtest.OK(t, db.PingContext(pgtest.Context(t)))
			awaitRoles(t, known, c.Primary(), 2)
			readers := startReaders(t, db, 8)
			readers.pace.Await(t, "2000 reads", func() bool { return readers.done.Load() >= 2000 })
			readers.succeeded(t, "reads")
			reads := known.Stats().Reads
			a, b, primary := reads[c.Nodes[1].Addr()], reads[c.Nodes[2].Addr()], reads[c.Nodes[0].Addr()]
			t.Logf("FIGURES balance %s: %d and %d on the replicas, %d on the primary", balance, a, b, primary)
			least := (a + b) / 10
			if balance == "latency" {
				least = 1 // the faster replica may get nearly all reads
			}
			if a < least || b < least || primary > 1 { // the driver may count the ping as a read on the primary
				t.Errorf("%d and %d reads on the replicas and %d on the primary, want reads on both replicas only", a, b, primary)
			}
		})
	}
}

// The driver's status, lag and Explain agree with the state of the servers.
func TestTheDriversStatusIsRight(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	db := open(t, c, "probe_interval=50ms")
	known := harness.ClusterOf(t, db)
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, db, "CREATE TABLE t (n int)")
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	awaitRoles(t, known, c.Primary(), 2)

	system := harness.ValueOf[int64](t, ctx, c.Primary(), "SELECT system_identifier FROM pg_control_system()")
	st := known.Status()
	if st.Primary != c.Primary().Addr() || st.Timeline != 1 || st.SystemID != uint64(system) || st.Split {
		t.Errorf("Status = %+v, want timeline 1 of system %d", st, system)
	}
	for _, n := range st.Nodes {
		if !n.Healthy || n.Version/10000 < 13 || n.RTT <= 0 || n.SeenAt.IsZero() || n.Reason != "" {
			t.Errorf("Status of %s = %+v, want it healthy", n.Name, n)
		}
	}
	if lag, ok := known.Lag(c.Primary().Addr()); lag != 0 || !ok {
		t.Errorf("Lag of the primary = %v, %t, want 0, true", lag, ok)
	}
	if _, ok := known.Lag("nobody:1"); ok {
		t.Error("Lag of an unknown node returned true")
	}
	explain(t, known, c)

	late := c.Nodes[1]
	pgtest.OK(t, c.Lag(ctx, late, time.Hour))
	harness.Exec(t, ctx, db, "INSERT INTO t VALUES (1)")
	harness.Await(t, "the driver to notice the lag of the late replica", func() bool {
		harness.Exec(t, ctx, db, "INSERT INTO t VALUES (1)")
		lag, ok := known.Lag(late.Addr())
		s := statusOf(known, late)
		return ok && lag > 200*time.Millisecond && s.Behind > 0 && s.ReplayLSN < statusOf(known, c.Primary()).CurrentLSN
	})
	if lag, ok := known.Lag(c.Nodes[2].Addr()); !ok || lag > 10*time.Second {
		t.Errorf("Lag of the replica that keeps up = %v, %t, want less than 10s", lag, ok)
	}
}

// explain checks where Explain routes statements.
func explain(t *testing.T, known *helios.Cluster, c *pgtest.Cluster) {
	t.Helper()
	ctx := pgtest.Context(t)
	for name, tt := range map[string]struct {
		ctx              context.Context
		sql, class, role string
		pins             bool
	}{
		"read":           {ctx, "SELECT 1", "read", "replica", false},
		"write":          {ctx, "INSERT INTO t VALUES (1)", "write", "primary", false},
		"lock":           {ctx, "SELECT * FROM t FOR UPDATE", "write", "primary", false},
		"session":        {ctx, "SET work_mem = '1MB'", "session", "primary", true},
		"hint":           {helios.Primary(ctx), "SELECT 1", "read", "primary", false},
		"strong":         {helios.WithConsistency(ctx, helios.Strong), "SELECT 1", "read", "primary", false},
		"node":           {helios.Node(ctx, c.Nodes[2].Addr()), "SELECT 1", "read", "", false},
		"comment":        {ctx, "/* helios:primary */ SELECT 1", "read", "primary", false},
		"data-modifying": {ctx, "WITH x AS (DELETE FROM t RETURNING 1) SELECT count(*) FROM x", "write", "primary", false},
	} {
		route, err := known.Explain(tt.ctx, tt.sql)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if route.Class != tt.class || (tt.role != "" && route.Role != tt.role) || route.Pins != tt.pins || route.Reason == "" {
			t.Errorf("%s: Explain(%s) = %+v, want class %s on a %s", name, tt.sql, route, tt.class, tt.role)
		}
		if tt.role == "primary" && route.Node != c.Primary().Addr() {
			t.Errorf("%s: Explain returned node %s, want the primary %s", name, route.Node, c.Primary().Addr())
		}
	}
	for _, balance := range []router.Balance{router.RoundRobin, router.LeastConns, router.Latency, router.Random} {
		name, err := known.ReplicaForRead(ctx, balance)
		if err != nil || (name != c.Nodes[1].Addr() && name != c.Nodes[2].Addr()) {
			t.Errorf("ReplicaForRead(%v) = %q, %v, want one of the replicas", balance, name, err)
		}
	}
}
