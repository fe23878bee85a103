package driver_test

import (
	"context"
	"database/sql"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The replica is always 5 ms behind. With catch_up, reads wait for it instead of using the primary,
// and still see the write before them.
func TestReadsWaitUntilTheReplicaHasCaughtUp(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	setup := open(t, c)
	harness.Exec(t, pgtest.Context(t), setup, "CREATE TABLE pair (client int PRIMARY KEY, n int) WITH (fillfactor = 10)")
	harness.Exec(t, pgtest.Context(t), setup, "INSERT INTO pair SELECT i, 0 FROM generate_series(0, 63) i")
	pgtest.OK(t, c.WaitCaughtUp(pgtest.Context(t)))
	pgtest.OK(t, c.Lag(pgtest.Context(t), c.Nodes[1], 5*time.Millisecond))
	for _, catchUp := range []string{"10ms", "1m"} {
		db := open(t, c, "catch_up="+catchUp)
		known := harness.ClusterOf(t, db)
		reads, stale := writeAndRead(t, db, func(ctx context.Context) context.Context { return ctx }, 20, 4)
		if stale != 0 {
			t.Errorf("catch_up=%s: %d of %d reads missed the write before them", catchUp, stale, reads)
		}
		share := 100 * float64(known.Stats().Reads[c.Nodes[1].Addr()]) / float64(reads)
		t.Logf("FIGURES catch_up=%s: the replica answered %.1f %% of %d reads", catchUp, share, reads)
		if catchUp == "1m" && share < 99 {
			t.Errorf("catch_up=%s: the replica answered %.1f %% of the reads, want all", catchUp, share)
		}
	}
}

// The program writes 200 times a second, and the replica is 5 ms behind. The test prints what each value of
// catch_up gains and costs.
func TestPlainReadsBesideAWriter(t *testing.T) {
	tier.CI(t)
	const reads = 500
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	harness.Exec(t, pgtest.Context(t), open(t, c), "CREATE TABLE counter AS SELECT 0::bigint AS n")
	pgtest.OK(t, c.Lag(pgtest.Context(t), c.Nodes[1], 5*time.Millisecond))
	var acknowledged, stale atomic.Int64
	for _, catchUp := range []string{"0", "10ms"} {
		db := open(t, c, "catch_up="+catchUp)
		stop := countEvery(t, db, 5*time.Millisecond, &acknowledged)
		first := acknowledged.Load()
		harness.Await(t, "the first write", func() bool { return acknowledged.Load() > first })
		tick := time.Tick(1300 * time.Microsecond) // not in step with the writer
		took := medianOf(reads, func() { <-tick }, func() {
			least := acknowledged.Load()
			if harness.Value[int64](t, t.Context(), db, "SELECT n FROM counter") < least {
				stale.Add(1)
			}
		})
		stop()
		t.Logf("FIGURES catch_up=%s: the replica answered %d of %d reads; median %v", catchUp, harness.ClusterOf(t, db).Stats().Reads[c.Nodes[1].Addr()], reads, took)
	}
	if stale.Load() != 0 {
		t.Errorf("%d reads missed a write of the program", stale.Load())
	}
}

// countEvery increments the counter at the given interval until it is stopped.
func countEvery(t *testing.T, db *sql.DB, interval time.Duration, acknowledged *atomic.Int64) (stop func()) {
	var stopped atomic.Bool
	var writer sync.WaitGroup
	writer.Go(func() {
		for tick := time.Tick(interval); !stopped.Load(); <-tick {
			if _, err := db.Exec("UPDATE counter SET n = n + 1"); err != nil {
				t.Errorf("write: %v", err)
				return
			}
			acknowledged.Add(1)
		}
	})
	stop = func() {
		stopped.Store(true)
		writer.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// medianOf calls prepare and then do, n times. It returns the median duration of do.
func medianOf(n int, prepare, do func()) time.Duration {
	took := make([]time.Duration, n)
	for i := range took {
		prepare()
		begun := time.Now()
		do()
		took[i] = time.Since(begun)
	}
	slices.Sort(took)
	return took[n/2]
}

// Most of these writes do not ask for their position, so Token has to.
func TestTheTokenCoversAPlainWrite(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	db := open(t, c, "probe_timeout=1m")
	harness.Exec(t, t.Context(), db, "CREATE TABLE counter AS SELECT 0 AS n")
	cluster := harness.ClusterOf(t, db)
	last := cluster.Token()
	took := medianOf(500, func() { harness.Exec(t, t.Context(), db, "UPDATE counter SET n = n + 1") }, func() {
		next := cluster.Token()
		if next.LSN <= last.LSN {
			t.Errorf("Token() after a write = %s, want more than %s", next, last)
		}
		last = next
	})
	t.Logf("FIGURES the position of a write is known after %v (median)", took)
}
