package companion_test

import (
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A nodeFault is a fault of the primary's node.
type nodeFault struct {
	inject func(*companions.Node) error
	repair func(*companions.Node) error // ends the fault after another node was promoted
}

var (
	machineCrashes = nodeFault{(*companions.Node).Kill, restart}
	machineFreezes = nodeFault{(*companions.Node).Freeze, (*companions.Node).Thaw}
)

func restart(n *companions.Node) error { return n.Start() }

// repairedByCompanion is for faults that the companion repairs.
func repairedByCompanion(*companions.Node) error { return nil }

// inFlight returns how many acknowledged writes may be lost in async mode if a machine or its
// companion fails. Each client may lose its last two acknowledged writes, which were still on their
// way to the standbys. A busy machine may lose more: see ledgerWriters.risk.
func inFlight(writerCount int) int { return 2 * writerCount }

// writerCount is the number of writers in most tests.
const writerCount = 4

// failOverBy tests one failover: the primary's node has a fault, another node is promoted, and the
// faulty node comes back. The parameter lost is the number of acknowledged writes that may be
// missing.
func failOverBy(t *testing.T, f nodeFault, lost int, flags ...string) {
	t.Helper()
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: flags})
	k := startLedgerWriters(t, c, writerCount)
	failOverOnce(t, c, k, f)
	k.audit(lost)
}

// failOverOnce causes one failover in a running cluster, and returns when all nodes are healthy again.
func failOverOnce(t *testing.T, c *companions.Cluster, k *ledgerWriters, f nodeFault) {
	t.Helper()
	old := primaryOf(t, c)
	k.risk()
	fault := time.Now()
	pgtest.OK(t, f.inject(old))
	b := awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(old.Name))
	promoted := time.Since(fault)
	k.await(50)
	gap := k.ledger.Gap(fault)
	mended := time.Now()
	pgtest.OK(t, f.repair(old))
	awaitBulletin(t, c, "the old primary is a replica", companions.Healthy(len(c.Nodes)))
	back := time.Since(mended)
	t.Logf("FIGURES write gap %v, bulletin after %v, old primary back after %v; %s follows %s", gap, promoted, back, b.Primary, old.Name)
	k.await(20)
}

func TestCompanionsFailOverWhenAMachineCrashes(t *testing.T) {
	tier.Quick(t)
	failOverBy(t, machineCrashes, inFlight(writerCount))
}

func TestCompanionsFailOverWhenPostgresCrashes(t *testing.T) {
	tier.Nightly(t)
	// No write is lost, because the companion has all WAL that the server wrote.
	failOverBy(t, nodeFault{(*companions.Node).KillPostgres, repairedByCompanion}, 0)
}

func TestCompanionsFailOverWhenThePostmasterIsKilled(t *testing.T) {
	tier.Nightly(t)
	failOverBy(t, nodeFault{(*companions.Node).KillPostmaster, repairedByCompanion}, 0)
}

// Without its companion a primary confirms no commits. Another node can be promoted when the lease
// of the primary has ended.
func TestCompanionsFailOverWhenACompanionIsKilled(t *testing.T) {
	tier.CI(t)
	// Writes may be lost, because the companion sends the WAL to the standbys.
	failOverBy(t, nodeFault{(*companions.Node).KillCompanion, restart}, inFlight(writerCount))
}

func TestCompanionsFailOverWhenAMachineFreezes(t *testing.T) {
	tier.Nightly(t)
	failOverBy(t, machineFreezes, inFlight(writerCount))
}

func TestCompanionsFailOverWhenPostgresFreezes(t *testing.T) {
	tier.Nightly(t)
	failOverBy(t, nodeFault{(*companions.Node).FreezePostgres, repairedByCompanion}, 0) // the companion kills the hung server
}

func TestCompanionsFailOverWhenACompanionFreezes(t *testing.T) {
	tier.Nightly(t)
	failOverBy(t, nodeFault{(*companions.Node).FreezeCompanion, (*companions.Node).ThawCompanion}, inFlight(writerCount))
}

// With semisync no acknowledged write is lost, whatever the fault.
func TestSemisyncLosesNothing(t *testing.T) {
	tier.CI(t)
	for _, tt := range []struct {
		name  string
		tier  func(testing.TB)
		fault nodeFault
	}{
		{"when a machine crashes", tier.CI, machineCrashes},
		{"when a machine freezes", tier.Nightly, machineFreezes},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.tier(t)
			failOverBy(t, tt.fault, 0, "--replication_mode=semisync", "--k=1")
		})
	}
}

// A companion restarts before its primary's lease has ended. Commits wait meanwhile, and there is
// no failover.
func TestCommitsWaitForTheCompanion(t *testing.T) {
	tier.CI(t)
	c := startCompanions(t, companions.Options{Nodes: 3})
	k := startLedgerWriters(t, c, writerCount)
	before := epochOf(t, c)
	fault := time.Now()
	primary := primaryOf(t, c)
	pgtest.OK(t, primary.KillCompanion())
	pgtest.OK(t, primary.Start())
	k.await(50)
	t.Logf("FIGURES write gap %v", k.ledger.Gap(fault))
	wantEpoch(t, c, before)
	k.audit(0)
}
