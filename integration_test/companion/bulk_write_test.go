package companion_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// flushLSN returns the end of a primary's flushed WAL.
func flushLSN(t *testing.T, primary *companions.Node) wal.LSN {
	t.Helper()
	end, err := wal.ParseLSN(valueOn(t, primary, "SELECT pg_current_wal_flush_lsn()::text"))
	pgtest.OK(t, err)
	return end
}

// awaitHeardOf waits until the leader has heard of the primary's WAL up to end.
func awaitHeardOf(t *testing.T, c *companions.Cluster, primary *companions.Node, end wal.LSN) {
	t.Helper()
	awaitBulletin(t, c, "the leader has heard of "+end.String(), func(b *topology.Bulletin) bool { return reportedIn(b, primary).CurrentLSN >= end })
}

// awaitVerdict returns the successor of a primary that is lost, or "" if max_failover_lag forbids the election. In its
// first lease, an election may still find more WAL.
func awaitVerdict(t *testing.T, c *companions.Cluster, old *companions.Node) (successor string) {
	t.Helper()
	replaced := companions.NewPrimary(old.Name)
	awaitBulletin(t, c, "the leader has a new primary, or names the limit", func(b *topology.Bulletin) bool {
		if replaced(b) {
			successor = b.Primary
			return true
		}
		warnings := strings.Join(b.Warnings, "")
		return strings.Contains(warnings, "max_failover_lag") && strings.Contains(warnings, "waiting for "+old.Name)
	})
	return successor
}

// startBulkCluster starts a cluster with the default settings and the table bulk. Nothing commits by itself there.
func startBulkCluster(t *testing.T, o companions.Options) *companions.Cluster {
	t.Helper()
	c := startCompanions(t, o)
	for _, n := range c.Nodes[:o.Nodes] {
		execOn(t, n, "ALTER SYSTEM SET autovacuum = off", "SELECT pg_reload_conf()")
	}
	execOn(t, c.Nodes[0], "CREATE TABLE bulk (filler text)")
	for _, n := range c.Nodes[1:o.Nodes] {
		awaitReceived(t, c, c.Nodes[0], n)
	}
	return c
}

// bulkInsert writes about 1 kB of WAL for each row.
const bulkInsert = "INSERT INTO bulk SELECT repeat('x', 1000) FROM generate_series(1, %d)"

// The primary's machine dies while one INSERT runs. The replicas are far behind, but lack no commit.
func TestACrashDuringABulkWriteEndsInAFailover(t *testing.T) {
	tier.Nightly(t)
	for round := range tier.Size(1, 10) {
		t.Run(fmt.Sprint("round ", round+1), func(t *testing.T) {
			c := startBulkCluster(t, companions.Options{Nodes: 3})
			primary := c.Nodes[0]
			start, conn := flushLSN(t, primary), connectTo(t, primary)
			ctx, stop := context.WithCancel(pgtest.Context(t))
			var inserting sync.WaitGroup
			defer inserting.Wait()
			defer stop()
			inserting.Go(func() {
				defer conn.Close(ctx)
				_, _ = conn.Exec(ctx, "INSERT INTO bulk SELECT repeat('x', 1000) FROM (SELECT generate_series(1, 1e9::int)) s") // the crash ends it
			})
			awaitHeardOf(t, c, primary, start+wal.LSN(100+10*round)<<20)
			killed := time.Now()
			pgtest.OK(t, primary.Kill())
			successor := awaitVerdict(t, c, primary)
			if successor == "" {
				t.Fatal("the leader waits for an operator, although no commit is lost")
			}
			execOn(t, c.Node(successor), "INSERT INTO bulk VALUES ('')")
			t.Logf("FIGURES %s took a write %v after the crash", successor, time.Since(killed).Round(time.Millisecond))
			pgtest.OK(t, primary.Start())
			awaitBulletin(t, c, "all nodes follow "+successor, companions.Healthy(3))
			if loss := lastLoss(t, c.Node(successor)); loss.Bytes != 0 && !strings.HasPrefix(loss.String(), "no commit") {
				t.Errorf("the history says that the failover has lost %s, want no commit", loss)
			}
		})
	}
}

// The replica is away while the primary writes 4 MB in a transaction, and the primary's machine dies.
func TestOnlyCommitsCountTowardsTheLimitOfLoss(t *testing.T) {
	tier.CI(t)
	t.Run("open", func(t *testing.T) { crashAfterBulkWrite(t, "", "n2") })
	t.Run("committed", func(t *testing.T) {
		tier.Nightly(t)
		crashAfterBulkWrite(t, "SET LOCAL synchronous_commit = local; COMMIT", "")
	})
	t.Run("prepared", func(t *testing.T) {
		tier.Nightly(t)
		crashAfterBulkWrite(t, "PREPARE TRANSACTION 'bulk'", "")
	})
}

// crashAfterBulkWrite ends the transaction with the statement end, if there is one. want is as the result of awaitVerdict.
func crashAfterBulkWrite(t *testing.T, end, want string) {
	c := startBulkCluster(t, companions.Options{Nodes: 2, Witness: true})
	primary, replica := c.Nodes[0], c.Nodes[1]
	if strings.HasPrefix(end, "PREPARE") {
		allowPreparedTransactions(t, c)
		primary = primaryOf(t, c)
		replica = othersThan(c, primary)[0]
	}
	pgtest.OK(t, replica.Kill())
	start, conn := flushLSN(t, primary), connectTo(t, primary)
	defer conn.Close(context.Background())
	_, err := conn.Exec(pgtest.Context(t), "BEGIN; "+fmt.Sprintf(bulkInsert, 4000)+"; "+end)
	pgtest.OK(t, err)
	awaitHeardOf(t, c, primary, max(start+3<<20, flushLSN(t, primary)))
	execOn(t, primary, "CHECKPOINT") // the report about its WAL follows the entry in the log for the one before
	awaitHeardOf(t, c, primary, flushLSN(t, primary))
	pgtest.OK(t, primary.Kill())
	pgtest.OK(t, replica.Start())
	if got := awaitVerdict(t, c, primary); got != want {
		t.Fatalf("the successor is %q, want %q", got, want)
	}
	if want == "" {
		return
	}
	if loss := lastLoss(t, replica); loss.Bytes != 0 {
		t.Errorf("the history has the loss %+v, want none", loss)
	}
}

// allowPreparedTransactions restarts the servers of a cluster with two nodes, the replica first.
func allowPreparedTransactions(t *testing.T, c *companions.Cluster) {
	t.Helper()
	for _, n := range []*companions.Node{c.Nodes[1], c.Nodes[0]} {
		execOn(t, n, "ALTER SYSTEM SET max_prepared_transactions = 1")
		pgtest.OK(t, n.StopPostgres(pgtest.Context(t), pgctl.Fast))
		harness.Await(t, "the restart", func() bool { return valueOn(t, n, "SHOW max_prepared_transactions") == "1" })
		awaitBulletin(t, c, "all nodes are healthy", companions.Healthy(len(c.Nodes)))
	}
}

// lastLoss returns the loss of the newest transition.
func lastLoss(t *testing.T, n *companions.Node) failover.Loss {
	t.Helper()
	var history *api.History
	harness.Await(t, "the history", func() bool {
		var err error
		history, err = operator(t, n).History(pgtest.Context(t), 1)
		return err == nil && len(history.Transitions) > 0
	})
	return history.Transitions[0].Loss
}

// inBackgroundOn repeats the statements on a node until one fails, or stop is called.
func inBackgroundOn(t *testing.T, n *companions.Node, statements ...string) (stop func()) {
	t.Helper()
	conn := connectTo(t, n)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		defer conn.Close(ctx)
		for i := 0; ; i++ {
			if _, err := conn.Exec(ctx, statements[i%len(statements)]); err != nil {
				return
			}
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}
