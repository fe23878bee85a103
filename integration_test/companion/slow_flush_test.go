package companion_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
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

// The replicas cannot start, and only their relays have the last commits when the primary's machine dies. A replica is
// elected for that WAL, which vanishes with the restart of its companion.
func TestANodeThatFailedToTakeOverNeedsTheWALThatItWasElectedFor(t *testing.T) {
	tier.Nightly(t)
	const rows = 4000 // more than max_failover_lag
	c := startBulkCluster(t, companions.Options{Nodes: 3})
	primary, replicas := c.Nodes[0], c.Nodes[1:]
	var repairs []func()
	for _, n := range replicas {
		repairs = append(repairs, breakStart(t, n))
		pgtest.OK(t, n.StopPostgres(pgtest.Context(t), pgctl.Fast))
	}
	commitIntoRelays(t, c, rows, primary, replicas...)
	pgtest.OK(t, primary.Kill())
	harness.Await(t, "a promotion to fail", func() bool {
		history, err := operator(t, replicas[0]).History(pgtest.Context(t), 10)
		return err == nil && slices.ContainsFunc(history.Transitions, func(t api.Transition) bool { return t.To != "" && t.Aborted != "" })
	})
	onEach(t, replicas, (*companions.Node).KillCompanion)
	for _, repair := range repairs {
		repair()
	}
	onEach(t, replicas, (*companions.Node).Start)
	if successor := awaitVerdict(t, c, primary); successor != "" {
		t.Fatalf("%s was promoted with %d of %d rows", successor, queryOn[int](t, c.Node(successor), "SELECT count(*) FROM bulk"), rows)
	}
	pgtest.OK(t, primary.Start())
	b := awaitBulletin(t, c, "all nodes are healthy", companions.Healthy(3))
	wantBulkRows(t, c.Node(b.Primary), rows)
}

// breakStart makes the next starts of the node's server fail.
func breakStart(t *testing.T, n *companions.Node) (repair func()) {
	t.Helper()
	rules := filepath.Join(n.Dir, "pg_hba.conf")
	good, err := os.ReadFile(rules)
	pgtest.OK(t, err)
	pgtest.OK(t, os.WriteFile(rules, append(slices.Clip(good), "no rule\n"...), 0o600))
	return func() { pgtest.OK(t, os.WriteFile(rules, good, 0o600)) }
}
