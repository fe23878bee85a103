package relay_test

import (
	"context"
	"sync"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal/relay"
)

// The primary and the relay crash at the same moment under load. Every row that the primary has
// acknowledged is on the standby that confirms commits.
func TestNoAcknowledgedRowIsLostWithThePrimaryAndTheRelay(t *testing.T) {
	tier.CI(t)
	c := newSyncCluster(t, 2)
	ctx := pgtest.Context(t)
	primary, n2, n3 := c.Primary(), c.Nodes[1], c.Nodes[2]
	p := startRelayProcess(t, syncName, primary.Server().Conninfo(""), func(s *processSettings) {
		s.Acknowledge = relay.Policy{Mode: relay.ConfirmQuorum, K: 1, Names: []string{"n2", "n3"}}
	})
	for _, s := range []*pgtest.Node{n2, n3} {
		streamFrom(ctx, t, s, p.conninfo(s.Name))
	}
	beginCommit(t, primary, "on", 0).returns()
	pgtest.OK(t, n2.Await(ctx, "SELECT count(*) = 1 FROM t"))
	pgtest.OK(t, n3.Await(ctx, "SELECT count(*) = 1 FROM t"))
	pgtest.OK(t, c.Freeze(n3)) // from here on only n2 confirms commits

	w := startWriters(ctx, t, primary, 4)
	harness.Await(t, "300 acknowledged rows", func() bool { return w.count() >= 300 })
	p.kill()
	pgtest.OK(t, c.Kill(primary))
	acknowledged := w.wait()

	pgtest.OK(t, c.Promote(ctx, n2))
	missing := missingOn(ctx, t, n2, acknowledged)
	if len(missing) > 0 {
		t.Errorf("%d of %d acknowledged rows are missing on the standby that confirmed them, the first is %d", len(missing), len(acknowledged), missing[0])
	}
	t.Logf("FIGURES %d rows acknowledged, %d missing", len(acknowledged), len(missing))
}

// rowWriters insert rows one by one, and record which were acknowledged.
type rowWriters struct {
	running sync.WaitGroup
	mu      sync.Mutex
	rows    []int // guarded by mu; acknowledged rows
}

// startWriters starts sessions that insert rows with synchronous commits until they fail. The
// numbers of the rows begin at 1000, and no two sessions insert the same number.
func startWriters(ctx context.Context, t testing.TB, primary *pgtest.Node, sessions int) *rowWriters {
	t.Helper()
	w := &rowWriters{}
	for s := range sessions {
		conn := primary.Conn(t)
		harness.PgxExec(t, ctx, conn, "SET synchronous_commit = on")
		w.running.Go(func() {
			for n := 1000 + s; ; n += sessions {
				if _, err := conn.Exec(ctx, "INSERT INTO t VALUES ($1)", n); err != nil {
					return
				}
				w.mu.Lock()
				w.rows = append(w.rows, n)
				w.mu.Unlock()
			}
		})
	}
	return w
}

func (w *rowWriters) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.rows)
}

// wait returns the acknowledged rows after all sessions have ended.
func (w *rowWriters) wait() []int {
	w.running.Wait()
	return w.rows
}

// missingOn returns the rows that a node does not have.
func missingOn(ctx context.Context, t testing.TB, n *pgtest.Node, rows []int) []int {
	t.Helper()
	missing := harness.ValueOf[[]int](t, ctx, n, `SELECT coalesce(array_agg(want ORDER BY want), '{}')
		FROM unnest($1::int[]) want WHERE NOT EXISTS (SELECT FROM t WHERE n = want)`, rows)
	return missing
}
