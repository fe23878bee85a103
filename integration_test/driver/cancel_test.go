package driver_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// noSleepRuns tests that no pg_sleep of the driver is running on a server.
const noSleepRuns = `SELECT NOT EXISTS (SELECT FROM pg_stat_activity
	WHERE query LIKE '%pg_sleep(555)%' AND state = 'active' AND pid <> pg_backend_pid())`

// A statement whose context ends is cancelled on the server. Its connection stays in use.
func TestACancelledStatementEndsOnTheServerAndKeepsItsConnection(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	db := open(t, c, "pool_max_conns=1")
	known := harness.ClusterOf(t, db)
	ctx := helios.Primary(pgtest.Context(t))
	pid := cancelOften(t, c, db)

	s := conn(t, db) // a session with state must keep its connection too
	harness.Exec(t, ctx, s, "SET work_mem = '6MB'")
	short, cancel := context.WithTimeout(ctx, 30*time.Millisecond)
	defer cancel()
	if _, err := s.ExecContext(short, "SELECT pg_sleep(555)"); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("a statement of a session whose deadline passed = %v, want DeadlineExceeded", err)
	}
	if got := harness.Value[string](t, ctx, s, "SHOW work_mem"); got != "6MB" {
		t.Errorf("work_mem after a cancelled statement = %s, want 6MB", got)
	}
	if got := harness.Value[int](t, ctx, s, "SELECT pg_backend_pid()"); got != pid {
		t.Errorf("the session moved to backend %d from %d", got, pid)
	}
	if st := statusOf(known, c.Primary()); st.Failures != 0 || st.Conns.Discarded != 0 {
		t.Errorf("after cancelled statements: %d failures and %d discarded connections, want none", st.Failures, st.Conns.Discarded)
	}
}

// The contexts of 200 statements end at almost the same time. The nodes must stay up.
func TestManyCancelsMarkNoNodeAsDown(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2, Shared: true})
	db := open(t, c, "probe_interval=100ms")
	known := harness.ClusterOf(t, db)
	ctx := pgtest.Context(t)
	pgtest.OK(t, db.PingContext(ctx))
	awaitRoles(t, known, c.Primary(), 2)
	var storm sync.WaitGroup
	for i := range 200 {
		storm.Go(func() {
			on := ctx
			if i%2 == 0 {
				on = helios.Primary(ctx)
			}
			short, cancel := context.WithTimeout(on, time.Duration(20+i%50)*time.Millisecond)
			defer cancel()
			if _, err := db.ExecContext(short, "SELECT pg_sleep(555)"); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("a statement whose deadline passed = %v, want DeadlineExceeded", err)
			}
		})
	}
	storm.Wait()
	for _, n := range c.Nodes {
		pgtest.OK(t, n.Await(ctx, noSleepRuns))
		st := statusOf(known, n)
		t.Logf("FIGURES cancels: %s is %s, %d failures, %d connections dialed, %d discarded", n.Name, st.State, st.Failures, st.Conns.Dialed, st.Conns.Discarded)
		if st.State != "up" || st.Failures != 0 {
			t.Errorf("%s is %s with %d failures after the cancels, want up with none", n.Name, st.State, st.Failures)
		}
	}
	for range 50 {
		harness.Value[int](t, ctx, db, "SELECT 1")
		harness.Value[int](t, helios.Primary(ctx), db, "SELECT 1")
	}
}
