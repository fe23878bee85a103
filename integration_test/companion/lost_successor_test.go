package companion_test

import (
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The primary crashes. The elected standby crashes during its promotion and stays away. When the
// old primary is back, it and the last standby are a majority and have every acknowledged write.
func TestTheOldPrimaryTakesOverWhenItsSuccessorIsLost(t *testing.T) {
	tier.Nightly(t)
	c, arm := startWithKillPoint(t, killPromoted, "--replication_mode=semisync", "--k=1")
	awaitBothReplicasCount(t, c)
	k := startLedgerWriters(t, c, writerCount)
	old := primaryOf(t, c)
	arm()
	pgtest.OK(t, old.Kill())
	lost := awaitCrash(t, "the elected standby", othersThan(c, old))
	pgtest.OK(t, lost.Kill())
	back := time.Now()
	pgtest.OK(t, old.Start())
	k.await(50)
	t.Logf("FIGURES write gap %v after %s was back; %s", k.ledger.Gap(back), old.Name, epochOf(t, c))
	pgtest.OK(t, lost.Start())
	k.await(20)
	k.audit(0)
}

// During a switchover, while PostgreSQL stops, the companion of the old primary crashes and is
// restarted. It cannot send the last WAL of the stopped server. No standby needs that WAL.
func TestASwitchoverContinuesWhenTheOldPrimarysCompanionCrashes(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--replication_mode=semisync", "--k=1"}})
	awaitBothReplicasCount(t, c)
	k := startLedgerWriters(t, c, writerCount)
	k.tolerant = true // without its companion, the server ends clients that are still active
	for range 3 {
		switchWithoutCompanion(t, c, k)
	}
	noTwoStandbysFailed(t, c)
	k.audit(0)
}

// switchWithoutCompanion orders a switchover, and kills and restarts the companion of the old
// primary while PostgreSQL stops. It returns when all nodes are healthy.
func switchWithoutCompanion(t *testing.T, c *companions.Cluster, k *ledgerWriters) {
	t.Helper()
	old, to := primaryOf(t, c), standbyOf(t, c)
	began := time.Now()
	asked, ctx, ordered := operator(t, c.Nodes...), pgtest.Context(t), make(chan error, 1)
	go func() {
		_, err := asked.Switchover(ctx, to.Name)
		ordered <- err
	}()
	harness.Await(t, old.Name+" to stop", func() bool {
		conn, err := reach(pgtest.Context(t), old)
		if err == nil {
			conn.Close(pgtest.Context(t))
		}
		return err != nil
	})
	pgtest.OK(t, old.KillCompanion())
	pgtest.OK(t, old.Start())
	k.await(20)
	gap := k.ledger.Gap(began)
	t.Logf("FIGURES write gap %v; %s; the order: %v", gap, epochOf(t, c), <-ordered)
	awaitBulletin(t, c, "all nodes are healthy", companions.Healthy(3))
}

// noTwoStandbysFailed fails the test if two standbys in a row were elected and could not be
// promoted. One failure is allowed: the companion of the old primary can report WAL that no other
// node has, and then crash. The elected standby cannot get this WAL.
func noTwoStandbysFailed(t *testing.T, c *companions.Cluster) {
	t.Helper()
	history, err := operator(t, c.Nodes...).History(pgtest.Context(t), 0)
	pgtest.OK(t, err)
	failed := 0
	for _, h := range history.Transitions {
		if h.Aborted == "" || len(h.Sealed) == 0 {
			failed = 0
			continue
		}
		if failed++; failed > 1 {
			t.Errorf("%s could not take over either: %s", h.To, h.Aborted)
		}
	}
}

// All machines lose power. When they are back, the companion of the elected node crashes during the
// promotion. The power loss has cleared the WAL in the memory of all companions, so the other nodes
// have only the WAL on their disks.
func TestAllMachinesLosePowerAndTheElectedNodeCrashes(t *testing.T) {
	tier.Nightly(t)
	c, arm := startWithKillPoint(t, killPromoted, "--replication_mode=semisync", "--k=1")
	awaitBothReplicasCount(t, c)
	k := startLedgerWriters(t, c, writerCount)
	for range 2 {
		var all sync.WaitGroup
		for _, n := range c.Nodes {
			all.Go(func() {
				if err := n.Kill(); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		arm()
		back := time.Now()
		onEach(t, c.Nodes, (*companions.Node).Start)
		lost := awaitCrash(t, "the elected node", c.Nodes)
		pgtest.OK(t, lost.Kill())
		pgtest.OK(t, lost.Start())
		k.await(20)
		t.Logf("FIGURES write gap %v; %s crashed, %s", k.ledger.Gap(back), lost.Name, epochOf(t, c))
		awaitBulletin(t, c, "all nodes are healthy", companions.Healthy(3))
	}
	k.audit(0)
}
