package relay_test

import (
	"context"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// One standby is behind one relay, and another standby is behind two relays with LZ4 between them.
// Both have the same position, rows, indexes and pages as the primary.
func TestStandbysBehindRelaysHaveEveryRow(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	ctx := pgtest.Context(t)
	withChecksums(ctx, t, c)
	primary, n2, n3 := c.Primary(), c.Nodes[1], c.Nodes[2]
	near := startRelay(t, primary.Server().Conninfo("near"))
	far := startRelay(t, near.conninfo("far"))
	streamFrom(ctx, t, n2, near.conninfo("n2"))
	streamFrom(ctx, t, n3, far.conninfo("n3"))
	seconds, scale := "3", "2"
	if testing.Short() {
		seconds, scale = "1", "1"
	}
	pgtest.OK(t, primary.Exec(ctx, "CREATE EXTENSION amcheck"))
	pgbench(ctx, t, primary, "-i", "-s", scale, "-q")
	pgbench(ctx, t, primary, "-c", "4", "-T", seconds)
	awaitSame(ctx, t, primary, n2, n3)
	awaitSamePosition(ctx, t, primary, n2, n3)
	t.Logf("FIGURES near: %+v", near.Status().Metrics)
	t.Logf("FIGURES far: %+v", far.Status().Metrics)
	if far := far.Status().Metrics; far.Head != near.Status().Head || far.Head == 0 {
		t.Errorf("the relays are at %s and %s, want the same", near.Status().Head, far.Head)
	}
	checkPages(ctx, t, c, n2, n3)
}

// withChecksums enables data checksums on all nodes.
func withChecksums(ctx context.Context, t testing.TB, c *pgtest.Cluster) {
	t.Helper()
	on := harness.ValueOf[bool](t, ctx, c.Primary(), "SELECT current_setting('data_checksums')::bool")
	if on { // the default from PostgreSQL 18 on
		return
	}
	for _, n := range c.Nodes {
		pgtest.OK(t, c.Stop(ctx, n, pgctl.Fast))
		run(ctx, t, "pg_checksums", "--enable", "--no-sync", "-D", harness.OwnServer(t, n).Dir())
	}
	for _, n := range c.Nodes {
		pgtest.OK(t, c.Start(ctx, n))
	}
}

// checkPages runs pg_amcheck on the nodes' tables and indexes. Then it stops the nodes and runs
// pg_checksums on every page. PostgreSQL 13 has no pg_amcheck.
func checkPages(ctx context.Context, t testing.TB, c *pgtest.Cluster, nodes ...*pgtest.Node) {
	t.Helper()
	for _, n := range nodes {
		if harness.Major >= 14 {
			run(ctx, t, "pg_amcheck", "--heapallindexed", "--jobs=2", "--all", "--maintenance-db="+n.Server().Conninfo("pg_amcheck"))
		}
		pgtest.OK(t, c.Stop(ctx, n, pgctl.Fast))
		t.Logf("%s: %s", n.Name, run(ctx, t, "pg_checksums", "--check", "-D", harness.OwnServer(t, n).Dir()))
	}
}
