package driver_test

import (
	"database/sql"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// pool_max_conns is larger than the role's connection limit. Sessions are as fast as with a
// pool_max_conns below the limit.
func TestSessionsShareTheConnectionsOfARoleWithALimit(t *testing.T) {
	tier.Nightly(t)
	c := pgtest.New(t, pgtest.Options{})
	pgtest.OK(t, c.CreateUser(pgtest.Context(t), "app", "CONNECTION LIMIT 9")) // including one for each prober
	fitting, beyond := openAs(t, c, "app", "pool_max_conns=3"), openAs(t, c, "app", "pool_max_conns=16")
	best := map[*sql.DB]time.Duration{}
	for range 5 { // alternate, since other processes may slow down one measurement
		for _, db := range []*sql.DB{fitting, beyond} {
			if took := timeSessions(t, db); best[db] == 0 || took < best[db] {
				best[db] = took
			}
		}
	}
	t.Logf("FIGURES short statements in 16 sessions: %v with 3 connections, %v with 4 connections because of a limit", best[fitting], best[beyond])
	if st := statusOf(harness.ClusterOf(t, beyond), c.Primary()); st.State != "up" || st.Failures == 0 {
		t.Errorf("the node is %s with %d failures, want up, with the refused connections counted", st.State, st.Failures)
	}
}

// timeSessions returns how long 16 sessions take for 300 short statements each.
func timeSessions(t *testing.T, db *sql.DB) time.Duration {
	t.Helper()
	ctx, begun := pgtest.Context(t), time.Now()
	var all sync.WaitGroup
	for i := range 16 {
		all.Go(func() {
			for range 300 {
				if _, err := db.ExecContext(ctx, fmt.Sprintf("SELECT %d", i)); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	return time.Since(begun)
}
