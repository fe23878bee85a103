package companion_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
)

// awaitElection returns the first bulletin in which a node takes writes, or the leader waits for an operator or a node.
func awaitElection(t *testing.T, c *companions.Cluster) *topology.Bulletin {
	t.Helper()
	return awaitBulletin(t, c, "the leader has a primary, or says why not", func(b *topology.Bulletin) bool {
		serves := b.Primary != "" && reportedIn(b, c.Node(b.Primary)).State == "up"
		return serves || slices.ContainsFunc(b.Warnings, func(w string) bool { return strings.Contains(w, "waiting for") || strings.Contains(w, "paused") })
	})
}

// awaitLeaderKnows returns when the leader has heard of all WAL of the primary, and has written to the log since.
func awaitLeaderKnows(t *testing.T, c *companions.Cluster, primary *companions.Node) {
	t.Helper()
	for range 2 { // the second report follows the entry for the first
		end := valueOn(t, primary, "SELECT pg_logical_emit_message(true, 'test', '')::text")
		awaitBulletin(t, c, "the leader has heard of "+end, func(b *topology.Bulletin) bool {
			return queryOn[bool](t, primary, "SELECT $1::text::pg_lsn >= $2::text::pg_lsn", reportedIn(b, primary).CurrentLSN.String(), end)
		})
	}
}

// A replica was down while the primary wrote. All machines crash, and the primary's does not come back at first.
func TestAReplicaThatWasLongDownNeedsAnOperator(t *testing.T) {
	tier.CI(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true})
	primary, replica, witness := c.Node("n1"), c.Node("n2"), c.Node("w")
	pgtest.OK(t, replica.Kill())
	execOn(t, primary, "CREATE TABLE t AS SELECT generate_series(1, 20000)")
	awaitLeaderKnows(t, c, primary)
	onEach(t, []*companions.Node{witness, primary}, (*companions.Node).Kill)
	onEach(t, []*companions.Node{witness, replica}, (*companions.Node).Start)
	awaitBulletin(t, c, "the leader names the limit", func(b *topology.Bulletin) bool {
		if b.Primary == replica.Name {
			t.Fatal("the replica was promoted without 20,000 acknowledged rows")
		}
		return strings.Contains(strings.Join(b.Warnings, ""), "max_failover_lag")
	})

	forceFailover(t, c, primary, replica)
	awaitFinding(t, c, "lost_commits", primary, "at least")
	pgtest.OK(t, primary.Start())
	var loss failover.Loss
	harness.Await(t, "the history to name the saved WAL", func() bool {
		if history, err := operator(t, c.Nodes...).History(pgtest.Context(t), 1); err == nil && len(history.Transitions) > 0 {
			loss = history.Transitions[0].Loss
		}
		return loss.Dir != ""
	})
	if loss.Node != primary.Name || loss.Bytes < 1<<20 || loss.Commits < 3 || !harness.FileExists(loss.Dir+"/README.txt") {
		t.Errorf("the loss in the history is %+v, want more than 1 MB and 3 commits, saved on n1", loss)
	}
	awaitFinding(t, c, "lost_commits", primary, loss.Dir)
	pgtest.OK(t, os.RemoveAll(loss.Dir))
	awaitNoProblem(t, c)
}

// shutDownAndStart shuts the nodes down in one order and starts them in another. 0 is the primary. The last node starts
// only when the others have tried to elect a primary.
func shutDownAndStart(t *testing.T, c *companions.Cluster, k *ledgerWriters, down, up []int, started func()) {
	t.Helper()
	primary := primaryOf(t, c)
	nodes := append([]*companions.Node{primary}, othersThan(c, primary)...)
	for _, i := range down {
		haltNode(t, nodes[i])
	}
	for _, i := range up[:2] {
		pgtest.OK(t, nodes[i].Start())
	}
	awaitElection(t, c)
	pgtest.OK(t, nodes[up[2]].Start())
	started()
	awaitBulletin(t, c, "all nodes are back", companions.Healthy(3))
	k.await(20)
}

// The primary acknowledges commits alone until its lease ends. The log does not hear of its stop.
func TestAClusterWaitsForThePrimaryThatWasShutDownLast(t *testing.T) {
	tier.Nightly(t)
	for _, paused := range []bool{false, true} {
		t.Run(fmt.Sprint("paused=", paused), func(t *testing.T) {
			c := startCompanions(t, companions.Options{Nodes: 3})
			k := startLedgerWriters(t, c, 1)
			k.tolerant = true
			asked, resume := operator(t, c.Nodes...), func() {}
			if paused {
				pgtest.OK(t, answered(t, asked.Pause))
				resume = func() { pgtest.OK(t, answered(t, asked.Resume)) }
			}
			shutDownAndStart(t, c, k, []int{1, 2, 0}, []int{1, 2, 0}, resume)
			k.audit(0)
		})
	}
}

// Three nodes of an asynchronous cluster are shut down and started in all 36 orders, under load.
func TestNoOrderOfShutdownsAndStartsLosesACommit(t *testing.T) {
	tier.Nightly(t)
	for _, down := range permutations(3) {
		t.Run(fmt.Sprint(down), func(t *testing.T) {
			t.Parallel()
			c := startCompanions(t, companions.Options{Nodes: 3})
			k := startLedgerWriters(t, c, 1)
			k.tolerant = true
			for _, up := range permutations(3)[:tier.Size(1, 6)] {
				t.Log("down", down, "and up", up)
				shutDownAndStart(t, c, k, down, up, func() {})
			}
			k.audit(0)
		})
	}
}
