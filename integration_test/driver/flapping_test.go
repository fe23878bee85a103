package driver_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/pool"
)

// watched runs clients that call a function repeatedly, and records the duration and error of each
// call.
type watched struct {
	pace    harness.Pace
	quit    atomic.Bool
	done    atomic.Int64
	running sync.WaitGroup

	mu     sync.Mutex
	took   []time.Duration // guarded by mu
	failed []error         // guarded by mu
}

// observe starts clients that call the function do until they are stopped.
func observe(t testing.TB, clients int, do func(context.Context) error) *watched {
	t.Helper()
	w := &watched{}
	for range clients {
		w.running.Go(func() {
			for ; !w.quit.Load(); w.pace.Pause() {
				begun := time.Now()
				err := do(context.Background())
				w.note(time.Since(begun), err)
			}
		})
	}
	t.Cleanup(func() { w.stop() })
	return w
}

func (w *watched) note(took time.Duration, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.took = append(w.took, took)
	if err != nil {
		w.failed = append(w.failed, err)
	}
	w.done.Add(1)
}

// awaitDone returns when n more calls have ended.
func (w *watched) awaitDone(t testing.TB, n int64) {
	t.Helper()
	want := w.done.Load() + n
	w.pace.Await(t, "calls to end", func() bool { return w.done.Load() >= want })
}

// stop stops the clients. It returns the number of calls, and the median, the 99th percentile and
// the maximum of their durations.
func (w *watched) stop() (n int, times []time.Duration) {
	w.quit.Store(true)
	w.running.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	slices.Sort(w.took)
	n = len(w.took)
	for _, i := range []int{n / 2, n * 99 / 100, n - 1} {
		times = append(times, w.took[max(i, 0)].Round(10*time.Microsecond))
	}
	return n, times
}

// succeeded stops the clients, and fails the test if a call failed.
func (w *watched) succeeded(t testing.TB, what string) {
	t.Helper()
	n, times := w.stop()
	t.Logf("FIGURES %d %s took %v (median, 99%%, longest), %d failed", n, what, times, len(w.failed))
	if len(w.failed) > 0 {
		t.Errorf("%d of %d %s failed, the last one with %v", len(w.failed), n, what, w.failed[len(w.failed)-1])
	}
}

// forgive ignores up to n errors of calls whose connection was lost after the statement was sent.
// These errors are allowed, because the driver sends a statement again at most twice.
func (w *watched) forgive(t testing.TB, n int) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, err := range w.failed[:min(n, len(w.failed))] {
		if lost, ok := errors.AsType[*pool.LostError](err); !ok || !lost.Sent {
			return
		}
		w.failed = w.failed[1:]
		t.Logf("FIGURES flapping: tolerated: %v", err)
	}
}

// The connections of one replica fail repeatedly in different ways. No program sees an error, and
// the other replica keeps answering.
func TestAFlappingReplicaCausesNoErrors(t *testing.T) {
	tier.Nightly(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2, Proxied: true})
	pgtest.OK(t, c.Primary().Exec(t.Context(), "CREATE TABLE t (id int)"))
	db := open(t, c, "probe_interval=200ms", "probe_timeout=300ms")
	known := harness.ClusterOf(t, db)
	flapping, steady := c.Nodes[1], c.Nodes[2]
	pgtest.OK(t, db.Ping())
	awaitRoles(t, known, c.Primary(), 2)
	readers := startReaders(t, db, 8)
	writers := observe(t, 2, func(ctx context.Context) error {
		ctx = helios.WithSession(ctx, helios.NewSession())
		_, err := db.ExecContext(ctx, "INSERT INTO t VALUES (1)")
		return err
	})
	for i := range 12 {
		switch i % 3 {
		case 0:
			flapping.Proxy.Refuse()
			flapping.Proxy.Cut()
		case 1:
			flapping.Proxy.Reset()
		case 2:
			flapping.Proxy.BlackHole()
		}
		readers.awaitDone(t, 300)
		pgtest.OK(t, flapping.Proxy.Heal())
		awaitReads(t, known, flapping, 10)
	}
	readers.succeeded(t, "reads")
	writers.succeeded(t, "writes")
	if a, b := statusOf(known, flapping).Reads, statusOf(known, steady).Reads; b < 500 {
		t.Errorf("the flapping replica answered %d reads and the other one %d, want at least 500 there", a, b)
	}
}

// All replicas lose their connections repeatedly, so all have many recorded failures. The driver
// excludes at most half of them from reads.
func TestReplicasThatAllFlapAreStillRead(t *testing.T) {
	tier.Nightly(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 3, Proxied: true})
	db := open(t, c, "probe_interval=10s") // long, so that no probe changes the failure counts
	known := harness.ClusterOf(t, db)
	pgtest.OK(t, db.Ping())
	awaitRoles(t, known, c.Primary(), 3)
	readers := startReaders(t, db, 8)
	before := known.Stats().Reads
	flaps := time.NewTicker(150 * time.Millisecond) // a read is rarely interrupted twice
	defer flaps.Stop()
	for range 20 {
		var cutting sync.WaitGroup
		for _, n := range c.Replicas() {
			cutting.Go(n.Proxy.Cut)
		}
		cutting.Wait()
		readers.awaitDone(t, 100)
		<-flaps.C
	}
	reads := known.Stats().Reads
	replicas, idle := uint64(0), 0
	for _, n := range c.Replicas() {
		share := reads[n.Addr()] - before[n.Addr()]
		replicas += share
		if share < 100 {
			idle++
		}
	}
	if idle > 1 {
		t.Errorf("%d of 3 replicas got almost no reads, want at most 1", idle)
	}
	if primary := reads[c.Primary().Addr()] - before[c.Primary().Addr()]; primary > replicas {
		t.Errorf("%d reads went to the primary and only %d to the replicas", primary, replicas)
	}
	t.Logf("FIGURES flapping: reads by node %v, %d sent again", reads, known.Stats().Retries)
	readers.forgive(t, 3) // reads that lost three connections in a row
	readers.succeeded(t, "reads")
}

// The only node fails and comes back repeatedly. The driver uses it as soon as it is back, despite
// the recorded failures.
func TestTheOnlyPrimaryIsUsedAsSoonAsItIsBack(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Proxied: true})
	db := open(t, c, "failover_wait=50s")
	known := harness.ClusterOf(t, db)
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, db, "CREATE TABLE t (id int)")
	proxy := c.Primary().Proxy
	var waits []time.Duration
	for i := range 15 {
		proxy.Refuse()
		proxy.Cut()
		for range 5 { // enough failures to open the circuit breaker
			short, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
			_, err := db.ExecContext(short, "INSERT INTO t VALUES (-1)")
			tooLate := err == context.DeadlineExceeded //nolint:errorlint // database/sql returns it unwrapped before it calls the driver
			if err == nil || (!tooLate && !helios.SafeToRetry(err)) {
				t.Errorf("a write while the port is closed = %v, want SafeToRetry", err)
			}
			cancel()
		}
		before := known.Stats().Waits
		wrote := make(chan error, 1)
		go func() {
			_, err := db.ExecContext(ctx, "INSERT INTO t VALUES ($1)", i)
			wrote <- err
		}()
		harness.Await(t, "the write to wait", func() bool { return known.Stats().Waits > before })
		pgtest.OK(t, proxy.Heal())
		back := time.Now()
		pgtest.OK(t, <-wrote)
		waits = append(waits, time.Since(back).Round(time.Millisecond))
	}
	slices.Sort(waits)
	t.Logf("FIGURES flapping: writes succeeded %v, %v, %v (shortest, median, longest) after the only primary was back", waits[0], waits[7], waits[14])
	if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t"); n != 15 {
		t.Errorf("the table has %d rows of 15 successful writes", n)
	}
}
