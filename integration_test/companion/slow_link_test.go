package companion_test

import (
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A slow network between the companions causes no failover.
func TestASlowLinkBetweenCompanionsCausesNoFailover(t *testing.T) {
	tier.Nightly(t)
	var links []*pgtest.Proxy
	c := startCompanions(t, companions.Options{Nodes: 3, Place: func(n *companions.Node) error {
		link, err := pgtest.StartProxy(n.Companion)
		if err != nil {
			return err
		}
		t.Cleanup(func() { link.Close() })
		links, n.Advertise = append(links, link), link.Addr()
		return nil
	}})
	k := startLedgerWriters(t, c, writerCount)
	before := epochOf(t, c)
	for _, delay := range []time.Duration{25 * time.Millisecond, 50 * time.Millisecond, 100 * time.Millisecond} {
		for _, link := range links {
			link.Delay(delay)
		}
		slow := time.Now()
		harness.Await(t, "more time to pass than a lease lasts", func() bool { return time.Since(slow) > 3*time.Second })
		k.await(50)
		t.Logf("FIGURES %v delay each way between companions: write gap %v", delay, k.ledger.Gap(slow))
		if now := epochOf(t, c); now != before {
			t.Errorf("with %v delay each way the primary is %s, want still %s", delay, now, before)
		}
	}
	for _, link := range links {
		link.Delay(0)
	}
	awaitBulletin(t, c, "all nodes are healthy", companions.Healthy(3))
	k.audit(0)
}
