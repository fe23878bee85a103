package relay_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Hot standby feedback passes through one relay and through two, so the primary keeps the rows that
// the oldest query on any standby needs. The primary can remove these rows when the query ends or
// the standby disconnects.
func TestThePrimaryKeepsRowsForTheOldestQueryOfAnyStandby(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2, Settings: map[string]string{
		"hot_standby_feedback": "on", "wal_receiver_status_interval": "1s", "autovacuum": "off",
	}})
	ctx := pgtest.Context(t)
	primary, n2, n3 := c.Primary(), c.Nodes[1], c.Nodes[2]
	near := startRelay(t, primary.Server().Conninfo(""))
	far := startRelay(t, near.conninfo(""))
	streamFrom(ctx, t, n2, near.conninfo("n2"))
	streamFrom(ctx, t, n3, far.conninfo("n3"))
	pgtest.OK(t, primary.Exec(ctx, "CREATE TABLE t AS SELECT generate_series(1, 1000) n"))
	awaitReplayed(t, primary, n2, n3)

	old, oldest := snapshot(ctx, t, n3)
	for range 5 {
		pgtest.OK(t, primary.Exec(ctx, "UPDATE t SET n = n + 1"))
	}
	awaitReplayed(t, primary, n2, n3)
	newer, younger := snapshot(ctx, t, n2)
	if younger <= oldest {
		t.Fatalf("the later snapshot has xmin %d, want more than %d of the earlier one", younger, oldest)
	}
	holds := func(xmin int64) {
		t.Helper()
		pgtest.OK(t, primary.Await(ctx, "SELECT coalesce(bool_or(backend_xmin::text::bigint = $1), false) FROM pg_stat_replication", xmin))
	}
	holds(oldest)
	pgtest.OK(t, primary.Exec(ctx, "VACUUM t"))
	awaitReplayed(t, primary, n3)
	if got := countOf(ctx, t, old); got != 1000 {
		t.Errorf("the old snapshot reads %d rows after a vacuum, want 1000", got)
	}
	pgtest.OK(t, old.Close(ctx))
	holds(younger)
	pgtest.OK(t, newer.Close(ctx))
	for _, n := range []*pgtest.Node{n2, n3} {
		pgtest.OK(t, c.Stop(ctx, n, pgctl.Fast))
	}
	pgtest.OK(t, primary.Await(ctx, "SELECT count(*) = 1 AND count(backend_xmin) = 0 FROM pg_stat_replication"))
}

// snapshot begins a transaction with a snapshot of a node's current state, and returns it with the
// snapshot's xmin.
func snapshot(ctx context.Context, t testing.TB, n *pgtest.Node) (*pgx.Conn, int64) {
	t.Helper()
	conn := n.Conn(t)
	harness.PgxExec(t, ctx, conn, "BEGIN ISOLATION LEVEL REPEATABLE READ")
	countOf(ctx, t, conn)
	xmin := harness.PgxValue[int64](t, ctx, conn, "SELECT txid_snapshot_xmin(txid_current_snapshot())")
	return conn, xmin
}

func countOf(ctx context.Context, t testing.TB, conn *pgx.Conn) (n int) {
	t.Helper()
	pgtest.OK(t, conn.QueryRow(ctx, "SELECT count(*) FROM t WHERE n > 0").Scan(&n))
	return n
}
