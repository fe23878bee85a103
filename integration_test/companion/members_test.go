package companion_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// All companions are restarted one after the other. There is no failover, and clients see no error.
func TestCompanionsAreRestartedWithoutAFailover(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3})
	k := startLedgerWriters(t, c, writerCount)
	before := epochOf(t, c)
	for _, n := range c.Nodes {
		began := time.Now()
		pgtest.OK(t, n.StopCompanion())
		pgtest.OK(t, n.Start())
		awaitBulletin(t, c, n.Name+" is healthy again", companions.Healthy(3))
		k.await(20)
		t.Logf("FIGURES write gap %v while %s was restarted", k.ledger.Gap(began), n.Name)
	}
	wantEpoch(t, c, before)
	k.auditExactly()
}

// All machines lose power at once, and come back in any order.
func TestAllMachinesLosePower(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3})
	k := startLedgerWriters(t, c, writerCount)
	k.tolerant = true
	orders := permutations(3)
	if testing.Short() {
		orders = orders[len(orders)-2:]
	}
	for _, order := range orders {
		t.Run(fmt.Sprint(order), func(t *testing.T) {
			k.risk()
			primary := primaryOf(t, c) // killed first: otherwise it acknowledges writes while the others are killed
			pgtest.OK(t, primary.Kill())
			onEach(t, othersThan(c, primary), (*companions.Node).Kill)
			began := time.Now()
			for _, i := range order {
				pgtest.OK(t, c.Nodes[i].Start())
				awaitAnswers(t, c.Nodes[i])
			}
			awaitBulletin(t, c, "all nodes are healthy", companions.Healthy(3))
			healthy := time.Since(began)
			k.await(20)
			t.Logf("FIGURES %s; all nodes healthy %v after the first start", epochOf(t, c), healthy)
		})
	}
	k.audit(inFlight(writerCount) * len(orders))
}

// permutations returns all orders of the numbers 0 to n-1.
func permutations(n int) (all [][]int) {
	if n == 0 {
		return [][]int{nil}
	}
	for _, p := range permutations(n - 1) {
		for at := range n {
			all = append(all, slices.Insert(slices.Clone(p), at, n-1))
		}
	}
	return all
}

// Under load, a node is added and promoted, and the former primary is removed. The DSN does not
// name the new node: the driver learns of it from the companions.
func TestANodeIsAddedAndAnotherRemovedUnderLoad(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3})
	k := startLedgerWriters(t, c, writerCount)
	began := time.Now()
	n4, err := c.Add("n4", false)
	pgtest.OK(t, err)
	awaitBulletin(t, c, "n4 is a replica", companions.Healthy(4))
	t.Logf("FIGURES n4 streams after %v, write gap %v", time.Since(began), k.ledger.Gap(began))
	old := primaryOf(t, c)
	switchOnce(t, c, k, n4)
	pgtest.OK(t, old.Kill())
	harness.Await(t, "the old primary to be removed", func() bool { // on a busy machine there may be no leader for a moment
		_, err := operator(t, n4).Remove(pgtest.Context(t), old.Name)
		return err == nil
	})
	c.Nodes = othersThan(c, old)
	k.await(20)
	failOverOnce(t, c, k, machineCrashes)
	k.audit(inFlight(writerCount))
}

// Two nodes with PostgreSQL need a witness for a majority when one of them fails.
func TestTwoNodesFailOverWithAWitness(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true})
	k := startLedgerWriters(t, c, writerCount)
	failOverOnce(t, c, k, machineCrashes)
	failOverOnce(t, c, k, machineFreezes)
	k.audit(2 * inFlight(writerCount))
}

// Two of three nodes crash at once. With the votes of two witnesses the third one is promoted.
func TestTwoNodesCrashAtOnce(t *testing.T) {
	tier.Nightly(t)
	c := startWithTwoWitnesses(t)
	k := startLedgerWriters(t, c, writerCount)
	for _, tt := range []struct {
		name  string
		other func() *companions.Node
	}{
		{"the primary and a standby", func() *companions.Node { return standbyOf(t, c) }},
		{"the primary and the leader", func() *companions.Node {
			return c.Node(awaitBulletin(t, c, "there is a leader", companions.NewPrimary("")).Companion)
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			other := tt.other()
			both := func(do ...func(*companions.Node) error) func(*companions.Node) error {
				return func(n *companions.Node) error {
					for _, do := range do {
						for _, n := range slices.Compact([]*companions.Node{n, other}) {
							if err := do(n); err != nil {
								return err
							}
						}
					}
					return nil
				}
			}
			// Both are frozen first. Otherwise the second node could be promoted before it is
			// killed, and the others would not know its timeline.
			failOverOnce(t, c, k, nodeFault{both((*companions.Node).Freeze, (*companions.Node).Kill), both(restart)})
		})
	}
	k.audit(2 * inFlight(writerCount))
}
