package driver_test

import (
	"database/sql"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// createPartitions creates the table big with 100 partitions in each group. One level would take the server quadratic time.
func createPartitions(t testing.TB, c *pgtest.Cluster, groups int) {
	t.Helper()
	ctx, conn := t.Context(), c.Primary().Conn(t)
	harness.PgxExec(t, ctx, conn, "CREATE TABLE big (id int) PARTITION BY RANGE (id); CREATE TABLE small AS SELECT 1 AS id")
	for group := range groups {
		var text strings.Builder
		fmt.Fprintf(&text, "CREATE TABLE group_%d PARTITION OF big FOR VALUES FROM (%d) TO (%d) PARTITION BY LIST (id);", group, 100*group, 100*group+100)
		for i := range 100 {
			fmt.Fprintf(&text, "CREATE TABLE big_%d PARTITION OF group_%d FOR VALUES IN (%[1]d);", 100*group+i, group)
		}
		harness.PgxExec(t, ctx, conn, text.String())
	}
	pgtest.OK(t, c.WaitCaughtUp(ctx))
}

func TestATableWithManyPartitionsIsReadOnReplicasUnlessOneIsForeign(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true}), pgtest.Context(t)
	createPartitions(t, c, 5)
	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE FUNCTION count_up() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE small SET id = id + 1; RETURN NULL; END';
		CREATE TRIGGER counts AFTER INSERT ON big_7 FOR EACH ROW EXECUTE FUNCTION count_up()`))
	db := open(t, c)
	const where = "SELECT pg_is_in_recovery() WHERE NOT EXISTS (SELECT FROM big WHERE id = 1)"
	harness.Await(t, "a read on the replica", func() bool { return harness.Value[bool](t, ctx, db, where) })

	pgtest.OK(t, c.Nodes[1].Exec(ctx, "SELECT pg_wal_replay_pause()"))
	for want := 2; want < 5; want++ {
		harness.Exec(t, ctx, db, "INSERT INTO big VALUES ($1)", 7)
		if got := harness.Value[int](t, ctx, db, "SELECT id FROM small"); got != want {
			t.Errorf("the read after the trigger of a partition returns %d, want %d", got, want)
		}
	}
	pgtest.OK(t, c.Nodes[1].Exec(ctx, "SELECT pg_wal_replay_resume()"))

	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE FOREIGN DATA WRAPPER w; CREATE SERVER s FOREIGN DATA WRAPPER w;
		CREATE FOREIGN TABLE far PARTITION OF big FOR VALUES FROM (-9) TO (0) SERVER s`))
	harness.Await(t, "the foreign partition to be known", func() bool {
		route, err := harness.ClusterOf(t, db).Explain(ctx, where)
		return err == nil && strings.Contains(route.Why, "far")
	})
}

// BenchmarkReadsBesideManyPartitions reports the throughput of reads of a small table, in a handle that also reads a table with
// 20,000 partitions, as a multiple of that in a handle that does not. Another program commits all the time.
func BenchmarkReadsBesideManyPartitions(b *testing.B) {
	c := pgtest.New(b, pgtest.Options{Replicas: 1, Settings: map[string]string{"autovacuum": "off"}})
	createPartitions(b, c, 200)
	beside, alone, other := open(b, c), open(b, c), open(b, c)
	const big = "SELECT pg_is_in_recovery() WHERE NOT EXISTS (SELECT FROM big WHERE id = 1)"
	harness.Await(b, "a read of the partitions on the replica", func() bool { return harness.Value[bool](b, b.Context(), beside, big) })
	var last time.Time
	b.ReportMetric(harness.ThroughputRatio(b, beside, alone, 1, func(db *sql.DB, _ int) error {
		if time.Since(last) > 100*time.Millisecond {
			last = time.Now()
			harness.Exec(b, b.Context(), other, "UPDATE small SET id = 1")
			harness.Exec(b, b.Context(), beside, big)
		}
		return db.QueryRow("SELECT id FROM small").Scan(new(int))
	}), "x-alone")
}

// openIdleHandles opens n handles that differ in their search_path, and uses each of them once.
func openIdleHandles(t testing.TB, c *pgtest.Cluster, n int, params ...string) (all []*sql.DB) {
	t.Helper()
	pgtest.OK(t, c.CreateUser(t.Context(), "app", ""))
	pgtest.OK(t, c.WaitCaughtUp(t.Context()))
	for i := range n {
		db := openAs(t, c, "app", append(params, fmt.Sprint("search_path=tenant_", i))...)
		harness.Exec(t, t.Context(), db, "SELECT 1")
		all = append(all, db)
	}
	return all
}

func TestHandlesShareTheirProbesAndAllFollowAFailover(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1}), pgtest.Context(t)
	all := openIdleHandles(t, c, 8, "probe_interval=200ms")
	harness.Await(t, "a second in which most probes rest", func() bool {
		return harness.ValueOf[int](t, ctx, c.Primary(),
			"SELECT count(*) FROM pg_stat_activity WHERE application_name = 'helios probe' AND query_start < now() - interval '1 s'") >= 5
	})
	promoted, err := c.Failover(ctx)
	pgtest.OK(t, err)
	for _, db := range all {
		awaitRoles(t, harness.ClusterOf(t, db), promoted, 0)
	}
}

// A probe that had to log in again would fail, and its node would count as down.
func TestHandlesThatShareProbesNeedNoFurtherLogin(t *testing.T) {
	tier.CI(t)
	if harness.Major < 14 {
		t.Skip("the server has no idle_session_timeout")
	}
	t.Parallel()
	c, ctx := pgtest.New(t, pgtest.Options{}), pgtest.Context(t)
	all := openIdleHandles(t, c, 4, "probe_interval=200ms", "probe_timeout=1m", "idle_session_timeout=3s")
	const probes = " FROM pg_stat_activity WHERE application_name = 'helios probe'"
	harness.Await(t, "a probe that has rested beyond the timeout", func() bool {
		if n := harness.ValueOf[int](t, ctx, c.Primary(), "SELECT count(*)"+probes); n != len(all) {
			t.Fatalf("%d of %d probes have their connection", n, len(all))
		}
		return harness.ValueOf[bool](t, ctx, c.Primary(), "SELECT bool_or(state_change < now() - interval '3.5 s')"+probes)
	})
}

// BenchmarkIdleHandles reports the part of a core that 200 idle handles use, in the program and on the servers. Use -benchtime 60x.
func BenchmarkIdleHandles(b *testing.B) {
	c := pgtest.New(b, pgtest.Options{Replicas: 1, Settings: map[string]string{"max_connections": "700"}})
	openIdleHandles(b, c, 200)
	primary, replica := c.Primary().Conn(b), c.Nodes[1].Conn(b)
	used := func() time.Duration {
		var own syscall.Rusage
		pgtest.OK(b, syscall.Getrusage(syscall.RUSAGE_SELF, &own))
		return time.Duration(own.Utime.Nano()+own.Stime.Nano()) + backendTime(b, primary, "app") + backendTime(b, replica, "app")
	}
	<-time.After(5 * time.Second)
	before := used()
	for b.Loop() {
		<-time.After(time.Second)
	}
	b.ReportMetric((used()-before).Seconds()/b.Elapsed().Seconds(), "cores")
}
