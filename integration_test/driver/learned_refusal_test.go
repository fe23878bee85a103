package driver_test

import (
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// If a standby refuses a statement that the primary accepts, the driver sends this statement to the
// primary from then on. If the primary returns an error too, the statement still goes to replicas.
func TestAnErrorOfBothServersLeavesItsReadOnReplicas(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	ctx := pgtest.Context(t)
	for _, query := range []string{
		"CREATE MATERIALIZED VIEW m AS SELECT 1 AS n WITH NO DATA",
		"CREATE TABLE t (n int)",
		"CREATE FUNCTION writes() RETURNS int LANGUAGE sql VOLATILE AS 'INSERT INTO t VALUES (7) RETURNING n'",
		"CREATE VIEW writing_view AS SELECT writes() AS n",
		"CREATE VIEW wal_view AS SELECT pg_current_wal_lsn()::text AS n",
		"CREATE UNLOGGED TABLE unlogged (n int)",
		"INSERT INTO unlogged VALUES (1)",
	} {
		pgtest.OK(t, c.Primary().Exec(ctx, query))
	}
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	db := open(t, c)
	known := harness.ClusterOf(t, db)
	pgtest.OK(t, db.PingContext(ctx))
	awaitRoles(t, known, c.Primary(), 1)

	const read = "SELECT n FROM m"
	if err := db.QueryRowContext(ctx, read).Scan(new(int)); harness.SQLState(err) != "55000" {
		t.Errorf("%s before the first REFRESH = %v, want SQLSTATE 55000", read, err)
	}
	harness.Exec(t, ctx, db, "REFRESH MATERIALIZED VIEW m")
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	before := known.Stats()
	harness.Value[int](t, ctx, db, read)
	if after := known.Stats(); after.Reads[c.Nodes[1].Addr()] == before.Reads[c.Nodes[1].Addr()] || after.Learned != 0 {
		t.Errorf("%s was not sent to the replica, or the driver has learned %d statements for the primary, want 0", read, after.Learned)
	}

	for i, query := range []string{"SELECT n FROM writing_view", "SELECT n FROM wal_view", "SELECT n FROM unlogged"} {
		pgtest.OK(t, c.WaitCaughtUp(ctx))                        // the driver ignores refusals of a replica that is behind
		harness.Value[string](t, helios.Replica(ctx), db, query) // without the hint, the catalog would keep it from the replica
		if got := known.Stats().Learned; got != uint64(i+1) {
			t.Errorf("after %s the driver has learned %d statements for the primary, want %d", query, got, i+1)
		}
	}
}
