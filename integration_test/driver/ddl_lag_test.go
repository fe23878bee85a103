package driver_test

import (
	"context"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// tooLate is a replication lag that no test can wait for.
const tooLate = time.Hour

// While replay of an ALTER TABLE is delayed on a replica, the replica holds the lock of the table.
// Reads that would wait for the lock must go elsewhere.
func TestTheFirstReadAfterDDLDoesNotWaitForALaggingReplica(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	db := open(t, c)
	harness.Exec(t, ctx, db, "CREATE TABLE t AS SELECT 1 AS n")
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	awaitRoles(t, harness.ClusterOf(t, db), c.Primary(), 1)
	harness.Value[int](t, ctx, db, "SELECT count(*) FROM t")
	pgtest.OK(t, c.Lag(ctx, c.Nodes[1], tooLate))
	for name, reader := range map[string]context.Context{
		"the session of the DDL": ctx,
		"another session":        helios.WithSession(ctx, helios.NewSession()),
	} {
		harness.Exec(t, ctx, db, "ALTER TABLE t ADD IF NOT EXISTS m int, ALTER n SET DEFAULT 1")
		begun := time.Now()
		harness.Value[int](t, reader, db, "SELECT count(*) FROM t")
		t.Logf("FIGURES ddl: %s: first read after ALTER TABLE in %v", name, time.Since(begun).Round(time.Microsecond))
	}
}

// Another program changes the table, and the driver executes a prepared read. The read must not
// wait for the lagging replica.
func TestAReadAfterDDLOfAnotherProgramDoesNotWaitForALaggingReplica(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	db := open(t, c, "pool_max_conns=1") // one connection, so that the read finds its statement prepared
	harness.Exec(t, ctx, db, "CREATE TABLE t AS SELECT 1 AS n")
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	awaitRoles(t, harness.ClusterOf(t, db), c.Primary(), 1)
	for range 3 {
		harness.Exec(t, ctx, db, "UPDATE t SET n = n + 1")
		pgtest.OK(t, c.WaitCaughtUp(ctx))
		harness.Value[int](t, ctx, db, "SELECT n FROM t")
	}
	pgtest.OK(t, c.Lag(ctx, c.Nodes[1], tooLate))
	pgtest.OK(t, c.Primary().Exec(ctx, "ALTER TABLE t ADD m int"))
	harness.Exec(t, ctx, db, "UPDATE t SET n = 7")
	harness.Await(t, "the driver to notice the lag", func() bool { return statusOf(harness.ClusterOf(t, db), c.Nodes[1]).Lag > 100*time.Millisecond })
	if got := harness.Value[int](t, ctx, db, "SELECT n FROM t"); got != 7 {
		t.Errorf("n = %d, want 7", got)
	}
}
