package companion_test

import (
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// An operator stops the primary's PostgreSQL cleanly, and not through the companions. Writes
// continue, and none is lost.
func TestAPrimaryIsStoppedByHand(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3})
	k := startLedgerWriters(t, c, writerCount)
	old := primaryOf(t, c)
	fault := time.Now()
	pgtest.OK(t, old.StopPostgres(pgtest.Context(t), pgctl.Fast))
	stopped := time.Since(fault)
	k.await(50)
	t.Logf("FIGURES write gap %v, stopped within %v; %s, was %s", k.ledger.Gap(fault), stopped, epochOf(t, c), old.Name)
	k.audit(0)
}
