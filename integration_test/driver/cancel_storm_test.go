package driver_test

import (
	"context"
	"database/sql"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Contexts end at random moments, also before anything was sent and while a commit is running. The
// nodes stay up, hardly any connection is lost, and the results agree with the rows.
func TestCancelledCallsDisturbNoNode(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	all := newCalls(t, c.Primary())
	pgtest.OK(t, c.WaitCaughtUp(pgtest.Context(t)))
	dbs, closeAll := openAllModes(t, c)
	for _, db := range dbs {
		pgtest.OK(t, db.Ping())
		awaitRoles(t, harness.ClusterOf(t, db), c.Primary(), 2)
	}
	before := latencies(t, dbs[0])

	calls := int64(tier.Size(350, 2500))
	begun := time.Now()
	var storm sync.WaitGroup
	for n := range 12 {
		db := dbs[n%len(dbs)]
		storm.Go(func() {
			for all.next.Load() < calls {
				all.one(soonOver(t), db)
				ctx := soonOver(t)
				db.QueryRowContext(ctx, "SELECT count(*) FROM once, generate_series(1, 1000)").Scan(new(int))
			}
		})
	}
	storm.Wait()
	took := time.Since(begun)
	after := latencies(t, dbs[0])
	dialed, discarded := uint64(0), uint64(0)
	for _, db := range dbs {
		for _, n := range c.Nodes {
			st := statusOf(harness.ClusterOf(t, db), n)
			if st.State != "up" || st.Failures != 0 {
				t.Errorf("%s is %s with %d failures after the cancelled calls, want up with none", n.Name, st.State, st.Failures)
			}
			dialed, discarded = dialed+st.Conns.Dialed, discarded+st.Conns.Discarded
		}
	}
	t.Logf("FIGURES cancelled calls: %v, %d connections were dialed and %d discarded; a read and a write took %v before it and %v after it (medians)",
		took.Round(time.Millisecond), dialed, discarded, before, after)
	if discarded > 50 { // a few connections may be lost, because cancel requests can take too long on a busy machine
		t.Errorf("%d connections were discarded, want at most 50", discarded)
	}
	closeAll()
	onlyKinds(t, all.audit(t, "cancelled calls", c.Primary()), "ok", "outcome unknown", "context deadline exceeded", "context canceled",
		"not committed", "session lost", "sql: transaction has already been committed or rolled back")
}

// soonOver returns a context that ends at a random moment within 20 ms, often within microseconds.
// Some end by a deadline and some by a cancel.
func soonOver(t testing.TB) context.Context {
	t.Helper()
	within := time.Duration(rand.Int64N(int64(20 * time.Millisecond)))
	if rand.IntN(2) == 0 {
		within = time.Duration(rand.Int64N(int64(300 * time.Microsecond)))
	}
	if rand.IntN(2) == 0 {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(within, cancel)
		return ctx
	}
	ctx, cancel := context.WithTimeout(t.Context(), within)
	t.Cleanup(cancel)
	return ctx
}

// latencies returns the median durations of a read and a write.
func latencies(t testing.TB, db *sql.DB) []time.Duration {
	t.Helper()
	ctx := pgtest.Context(t)
	kinds := make([][]time.Duration, 2)
	for range 50 {
		begun := time.Now()
		harness.Value[int](t, ctx, db, "SELECT count(*) FROM pg_class WHERE oid < $1", 1000)
		read := time.Now()
		harness.Exec(t, ctx, db, "CREATE TEMP TABLE IF NOT EXISTS nothing ()")
		kinds[0], kinds[1] = append(kinds[0], read.Sub(begun)), append(kinds[1], time.Since(read))
	}
	medians := make([]time.Duration, len(kinds))
	for i, all := range kinds {
		slices.Sort(all)
		medians[i] = all[len(all)/2].Round(time.Microsecond)
	}
	return medians
}
