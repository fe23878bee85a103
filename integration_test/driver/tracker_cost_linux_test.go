package driver_test

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/bench/walbench"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// The result is the CPU time of a tracker with one driver, divided by that of the backend that loads the rows.
func BenchmarkTrackerBesideABulkLoad(b *testing.B) {
	const rows = "SELECT n, md5(n::text) FROM generate_series(1, 500000) n"
	for name, load := range map[string]string{"copy": "COPY loaded FROM 'rows'", "insert": "INSERT INTO loaded " + rows} {
		b.Run(name, func(b *testing.B) {
			c, ctx := pgtest.New(b, pgtest.Options{Replicas: 1}), b.Context()
			conn := c.Primary().Conn(b)
			harness.PgxExec(b, ctx, conn, "CREATE TABLE loaded (id int PRIMARY KEY, name text); CREATE TABLE other (n int)")
			harness.PgxExec(b, ctx, conn, "COPY ("+rows+") TO PROGRAM 'cat >rows'")
			address := fmt.Sprint("127.0.0.1:", harness.FreePort(b))
			startTracker(b, c, address)
			db := open(b, c, "consistency=global", "tracker="+address)
			used := func(pid int) time.Duration {
				spent, err := walbench.CPUOf(pid)
				pgtest.OK(b, err)
				return spent
			}
			backend := int(conn.PgConn().PID())
			own, primary := used(os.Getpid()), used(backend)
			for b.Loop() {
				harness.Value[int](b, ctx, db, "SELECT count(*) FROM other") // keeps the stream open
				harness.PgxExec(b, ctx, conn, "TRUNCATE loaded")
				harness.PgxExec(b, ctx, conn, load)
				pgtest.OK(b, c.WaitCaughtUp(ctx))
			}
			b.ReportMetric(float64(used(os.Getpid())-own)/float64(used(backend)-primary), "tracker/primary")
		})
	}
}
