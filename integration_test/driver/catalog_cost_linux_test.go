package driver_test

import (
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
)

// BenchmarkCostOfTheCatalog compares the processor time that the primary spends on a handle with that for a handle with
// track=all. Both know 200 tables, and read one of them 50 times a second. Use -benchtime 600x.
func BenchmarkCostOfTheCatalog(b *testing.B) {
	const tables, pause, commitEvery = 200, 20 * time.Millisecond, 5
	c, ctx := pgtest.New(b, pgtest.Options{Replicas: 1, Settings: map[string]string{"autovacuum": "off"}}), b.Context()
	other := c.Primary().Conn(b)
	for i := range tables + 1 {
		harness.PgxExec(b, ctx, other, fmt.Sprintf("CREATE TABLE t%d (id int PRIMARY KEY, a int, b int, c int, d int, e text, f text, g text, h text, j text)", i))
	}
	harness.PgxExec(b, ctx, other, "GRANT SELECT ON ALL TABLES IN SCHEMA public TO public")
	tracks := []string{"tables", "all"}
	for _, track := range tracks {
		pgtest.OK(b, c.CreateUser(ctx, "track_"+track, "IN ROLE pg_monitor"))
	}
	pgtest.OK(b, c.WaitCaughtUp(ctx))
	var dbs []*sql.DB
	for _, track := range tracks {
		db := openAs(b, c, "track_"+track, "track="+track)
		for i := range tables {
			harness.Exec(b, ctx, db, fmt.Sprintf("SELECT a FROM t%d WHERE id = $1", i), 1)
		}
		dbs = append(dbs, db)
	}
	for _, load := range []string{"quiet", "commits"} {
		b.Run(load, func(b *testing.B) {
			tracked, all := backendTime(b, other, "track_tables"), backendTime(b, other, "track_all")
			for i := 0; b.Loop(); i++ {
				for _, db := range dbs {
					harness.Exec(b, ctx, db, "SELECT a FROM t1 WHERE id = $1", 1)
				}
				if load == "commits" && i%commitEvery == 0 {
					harness.PgxExec(b, ctx, other, "INSERT INTO t200 SELECT count(*) FROM t200")
				}
				<-time.After(pause)
			}
			tracked, all = backendTime(b, other, "track_tables")-tracked, backendTime(b, other, "track_all")-all
			b.ReportMetric(tracked.Seconds()/all.Seconds(), "x-track-all")
			b.ReportMetric(1000*tracked.Seconds()/b.Elapsed().Seconds(), "cpu-ms/s")
		})
	}
}

// backendTime returns the processor time that the running backends of a user have had (sched-stats.rst in Linux).
func backendTime(b *testing.B, conn *pgx.Conn, user string) (sum time.Duration) {
	b.Helper()
	pids := harness.PgxValue[[]int](b, b.Context(), conn, "SELECT array_agg(pid) FROM pg_stat_activity WHERE usename = $1", user)
	for _, pid := range pids {
		var running time.Duration
		_, err := fmt.Sscan(string(must.ReadFile(b, fmt.Sprintf("/proc/%d/schedstat", pid))), &running)
		pgtest.OK(b, err)
		sum += running
	}
	return sum
}
