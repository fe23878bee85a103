package driver_test

import (
	"database/sql"
	"fmt"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

const quietSQL = "SELECT pg_is_in_recovery() FROM quiet"

// newTrackedCluster returns a cluster with a tracker, the table quiet and the user app, and the keys for that tracker.
func newTrackedCluster(t *testing.T, replicas int, schema string) (c *pgtest.Cluster, keys []string) {
	t.Helper()
	settings := map[string]string{"autovacuum": "off", "max_locks_per_transaction": "256"}
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: replicas, Settings: settings}), pgtest.Context(t)
	pgtest.OK(t, c.CreateUser(ctx, "app", ""))
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE quiet AS SELECT 1 AS n; CREATE TABLE busy (n int); GRANT ALL ON quiet, busy TO app;"+schema))
	address := fmt.Sprint("127.0.0.1:", harness.FreePort(t))
	startTracker(t, c, address)
	return c, []string{"consistency=global", "companion_sslmode=disable", "tracker=" + address}
}

// awaitTracked pauses the replay of n at a moment at which it answers the reads by table.
func awaitTracked(t *testing.T, c *pgtest.Cluster, n *pgtest.Node, db *sql.DB, reads ...string) {
	t.Helper()
	ctx := pgtest.Context(t)
	harness.Await(t, "reads on a replica that lacks a commit", func() bool {
		pgtest.OK(t, n.Exec(ctx, "SELECT pg_wal_replay_resume()"))
		pgtest.OK(t, c.Primary().Exec(ctx, "CHECKPOINT"))
		pgtest.OK(t, c.WaitCaughtUp(ctx, n))
		pgtest.OK(t, n.Exec(ctx, "SELECT pg_wal_replay_pause()"))
		for range 2 { // a replica that is waiting for WAL may replay one more record
			pgtest.OK(t, c.Primary().Exec(ctx, "INSERT INTO busy VALUES (1)"))
		}
		all := true
		for _, read := range reads {
			all = harness.Value[bool](t, ctx, db, read) && all
		}
		return all
	})
}

// The replica replays none of this work, so it can answer only if the tracker knows that the work is not about the table quiet.
func TestATrackerHelpsBesideOtherWork(t *testing.T) {
	tier.CI(t)
	c, keys := newTrackedCluster(t, 1, `CREATE EXTENSION bloom; CREATE INDEX ON busy USING bloom (n);
		CREATE TABLE shrinks AS SELECT generate_series(1, 5000) AS n; SELECT lo_from_bytea(70000, 'old')`)
	ctx, conn := pgtest.Context(t), c.Primary().Conn(t)
	harness.PgxExec(t, ctx, conn, "CREATE DATABASE other")
	harness.PgxExec(t, ctx, conn, "CREATE TEMP TABLE scratch (n int PRIMARY KEY) ON COMMIT DELETE ROWS")
	other, err := sql.Open("helios", c.DSNAs("app", "dbname=other"))
	pgtest.OK(t, err)
	defer other.Close()
	db := open(t, c, keys...)
	awaitTracked(t, c, c.Nodes[1], db, quietSQL)
	for _, work := range []string{
		"INSERT INTO busy VALUES (2)", // its index writes Generic records, like those of pgvector
		"SET LOCAL ROLE app; INSERT INTO busy VALUES (3); SELECT lo_unlink(lo_from_bytea(0, 'x')), lo_from_bytea(0, 'y')",
		"SELECT lo_put(70000, 0, 'new'), lo_create(70001)",
		"DELETE FROM shrinks", "VACUUM shrinks", "ANALYZE busy", "INSERT INTO scratch VALUES (1)",
		"",
	} {
		if work == "" {
			work = "CREATE TEMP TABLE elsewhere (n int PRIMARY KEY); DROP TABLE elsewhere"
			harness.Exec(t, ctx, other, work)
		} else {
			harness.PgxExec(t, ctx, conn, work)
		}
		harness.PgxExec(t, ctx, conn, "INSERT INTO busy VALUES (4)") // it flushes the WAL
		harness.Await(t, "a read on the replica after "+work, func() bool { return harness.Value[bool](t, ctx, db, quietSQL) })
	}
	for range 20 {
		if got := harness.Value[string](t, ctx, db, "SELECT encode(lo_get(70000), 'escape') FROM quiet"); got != "new" {
			t.Fatalf("the large object is %q", got)
		}
		if !harness.Value[bool](t, ctx, db, "SELECT pg_describe_object(2613, 70001, 0) IS NOT NULL FROM quiet") {
			t.Fatal("a read has missed a new large object")
		}
		if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM pg_stats WHERE tablename = 'busy'"); n != 1 {
			t.Fatal("a read has missed the statistics of ANALYZE")
		}
	}
}

func TestATrackerHelpsBesideManyPartitions(t *testing.T) {
	tier.Nightly(t)
	c, keys := newTrackedCluster(t, 1, `DO $$ BEGIN FOR t IN 1..4 LOOP
		EXECUTE format('CREATE TABLE days%s (n int) PARTITION BY LIST (n)', t);
		FOR p IN 1..400 LOOP EXECUTE format('CREATE TABLE days%s_%s PARTITION OF days%1$s FOR VALUES IN (%2$s)', t, p); END LOOP; END LOOP; END $$`)
	reads := []string{quietSQL}
	for table := 1; table <= 3; table++ {
		reads = append(reads, fmt.Sprintf("SELECT pg_is_in_recovery() FROM (SELECT count(*) FROM days%d WHERE n = 1) d", table))
	}
	db, ctx := open(t, c, keys...), pgtest.Context(t)
	awaitTracked(t, c, c.Nodes[1], db, reads...)
	pgtest.OK(t, c.Primary().Exec(ctx, "INSERT INTO days4 SELECT generate_series(1, 400)"))
	harness.Await(t, "a read on the replica after a write to many partitions", func() bool { return harness.Value[bool](t, ctx, db, quietSQL) })
}

// Each handle chooses its replica for the catalog at random.
func TestATrackerHelpsBesideAStuckReplica(t *testing.T) {
	tier.Nightly(t)
	c, keys := newTrackedCluster(t, 2, "")
	var handles []*sql.DB
	for range 6 {
		db := open(t, c, keys...)
		awaitTracked(t, c, c.Nodes[1], db, quietSQL)
		handles = append(handles, db)
	}
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Nodes[1].Exec(ctx, "SELECT pg_wal_replay_pause()"))
	pgtest.OK(t, c.Primary().Exec(ctx, "INSERT INTO busy VALUES (1); CREATE TABLE later ()"))
	for _, db := range handles {
		awaitTracked(t, c, c.Nodes[2], db, quietSQL)
	}
}
