package companion_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/integration_test/internal/histcheck"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// With companion= in the DSN, a switchover causes no errors, and only delays statements. The driver
// holds back new statements, and the primary stops when no statement is running. Statements that
// take too long are interrupted, and the driver resolves the outcome of their commits.
func TestADriverWithCompanionsSeesNoErrorInASwitchover(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3})
	k := startLedgerWriters(t, c, 4, "resolve=all")
	readers, stop := context.WithCancel(context.Background())
	defer stop()
	for range 2 {
		k.running.Go(func() { k.readBack(readers) })
	}
	orders, cluster := operator(t, c.Nodes...), harness.ClusterOf(t, k.db)
	for range 3 {
		old := primaryOf(t, c)
		began := time.Now()
		_, err := orders.Switchover(pgtest.Context(t), "")
		pgtest.OK(t, err)
		took := time.Since(began)
		b := awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(old.Name))
		k.await(50)
		t.Logf("FIGURES write gap %v, switchover %v, %s", k.ledger.Gap(began), took, cluster.Status().Companion)
		if got, want := cluster.Status().Primary, c.Node(b.Primary).Postgres; got != want {
			t.Errorf("the driver's primary is %s, the companions' is %s", got, want)
		}
		awaitBulletin(t, c, "the old primary is a replica", companions.Healthy(3))
	}
	stop()
	k.auditExactly()
	stats := cluster.Stats()
	t.Logf("FIGURES %d reads, %d of them sent first to a replica that was behind, %d commits resolved", sum(stats.Reads), stats.Behind, stats.Resolved)
}

var errStaleRead = errors.New("a read did not find the row that its session had written")

// readBack inserts a row every 5 ms and reads it in the same session, until ctx ends.
func (k *ledgerWriters) readBack(ctx context.Context) {
	own := helios.WithSession(context.Background(), helios.NewSession())
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for ; ctx.Err() == nil; <-tick.C {
		id := k.ledger.Begin()
		var timeline uint64
		var found bool
		err := k.db.QueryRowContext(own, insertRowSQL, id).Scan(&timeline)
		if err == nil {
			k.ledger.End(id, histcheck.Acknowledged, timeline)
			err = k.db.QueryRowContext(own, "SELECT EXISTS (SELECT FROM ledger WHERE id = $1)", id).Scan(&found)
		}
		if err == nil && !found {
			err = errStaleRead
		}
		if err != nil {
			k.mu.Lock()
			k.errs[err.Error()]++
			k.mu.Unlock()
		}
	}
}

func sum(counts map[string]uint64) (n uint64) {
	for _, count := range counts {
		n += count
	}
	return n
}
