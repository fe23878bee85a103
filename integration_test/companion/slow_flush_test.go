package companion_test

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/topology"
)

// stallReceiver suspends the walreceiver of a replica, as a slow disk does.
func stallReceiver(t *testing.T, n *companions.Node) (resume func()) {
	t.Helper()
	pid := queryOn[int](t, n, "SELECT pid FROM pg_stat_wal_receiver")
	pgtest.OK(t, syscall.Kill(pid, syscall.SIGSTOP))
	return func() { _ = syscall.Kill(pid, syscall.SIGCONT) } // it may have ended
}

// commitIntoRelays commits rows, and waits until the leader knows of them, and the relays of the replicas have them.
func commitIntoRelays(t *testing.T, c *companions.Cluster, rows int, primary *companions.Node, replicas ...*companions.Node) {
	t.Helper()
	execOn(t, primary, fmt.Sprintf(bulkInsert, rows))
	end := flushLSN(t, primary)
	for _, n := range replicas {
		harness.Await(t, "the relay of "+n.Name+" to have the rows", func() bool {
			status, err := operator(t, n).WAL(pgtest.Context(t))
			return err == nil && status.Head >= end
		})
	}
	awaitHeardOf(t, c, primary, end)
}

// The primary's machine dies while both walreceivers stand still. Only the relays have the last commits.
func TestAPromotionTakesTheCommitsInItsRelay(t *testing.T) {
	tier.CI(t)
	const rows = 500 // less than max_failover_lag
	c := startBulkCluster(t, companions.Options{Nodes: 3})
	primary, replicas := c.Nodes[0], c.Nodes[1:]
	first, second := stallReceiver(t, replicas[0]), stallReceiver(t, replicas[1])
	commitIntoRelays(t, c, rows, primary, replicas...)
	pgtest.OK(t, primary.Kill())
	awaitBulletin(t, c, "the primary is given up", func(b *topology.Bulletin) bool { return b.Primary != primary.Name })
	pgtest.OK(t, wait.For(t.Context(), 3*time.Second)) // the duration of the fault
	first()
	second()
	b := awaitBulletin(t, c, "the primary is replaced", companions.NewPrimary(primary.Name))
	wantBulkRows(t, c.Node(b.Primary), rows)
}

// n2 was away, and lacks more commits than max_failover_lag allows. n3 has them only in its relay, and is no candidate.
func TestAnElectionTakesCommitsFromTheRelayOfAnotherReplica(t *testing.T) {
	tier.Nightly(t)
	const rows = 4000
	c := startBulkCluster(t, companions.Options{Nodes: 2})
	primary, away := c.Nodes[0], c.Nodes[1]
	stalled, err := c.Add("n3", false, "--nocandidate")
	pgtest.OK(t, err)
	awaitBulletin(t, c, "all nodes are healthy", companions.Healthy(3))
	defer stallReceiver(t, stalled)()
	pgtest.OK(t, away.Kill())
	commitIntoRelays(t, c, rows, primary, stalled)
	pgtest.OK(t, primary.Kill())
	pgtest.OK(t, away.Start())
	if successor := awaitVerdict(t, c, primary); successor != away.Name {
		t.Fatalf("the successor is %q, want %s", successor, away.Name)
	}
	wantBulkRows(t, away, rows)
}

func wantBulkRows(t *testing.T, n *companions.Node, want int) {
	t.Helper()
	if rows := queryOn[int](t, n, "SELECT count(*) FROM bulk"); rows != want {
		t.Errorf("%s has %d rows, want %d", n.Name, rows, want)
	}
}
