package companion_test

import (
	"context"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// startCopiedSlot starts a cluster in which PostgreSQL has copied the slot feed to all replicas.
func startCopiedSlot(t *testing.T, nodes int) *slotCluster {
	t.Helper()
	if harness.Major < 17 {
		t.Skip("needs PostgreSQL 17")
	}
	c := startSlotCluster(t, nodes, "--lease=4s")
	c.createSlot("feed", "test_decoding")
	primary := c.primary()
	for _, n := range othersThan(c.Cluster, primary) {
		harness.Await(t, n.Name+" to copy the slot", func() bool {
			execOn(t, primary, "SELECT pg_log_standby_snapshot()", "SELECT pg_replication_slot_advance('feed', pg_current_wal_lsn())")
			return hasCopyOfFeed(t, n)
		})
	}
	return c
}

func hasCopyOfFeed(t *testing.T, n *companions.Node) bool {
	t.Helper()
	return queryOn[bool](t, n, "SELECT count(*) = 1 FROM pg_replication_slots WHERE slot_name = 'feed' AND synced AND NOT temporary AND invalidation_reason IS NULL")
}

// PostgreSQL would complete a new copy only when the consumer moves on.
func TestARestingSlotSurvivesRebootsOfAllNodes(t *testing.T) {
	tier.Nightly(t)
	c := startCopiedSlot(t, 3)
	first := c.primary()
	execOn(t, first, "INSERT INTO events VALUES (1)")
	for _, n := range append(othersThan(c.Cluster, first), first) {
		pgtest.OK(t, n.Halt())
		pgtest.OK(t, n.Start())
		awaitBulletin(t, c.Cluster, n.Name+" is back", companions.Healthy(3))
	}
	if c.primary() == first {
		t.Fatal("the reboot of the primary has caused no switchover")
	}
	execOn(t, c.primary(), "INSERT INTO events VALUES (2)")
	if !hasCopyOfFeed(t, first) {
		t.Fatalf("%s has no usable copy of its former slot", first.Name)
	}
	awaitSwitchover(t, c.Cluster, first)
	awaitBulletin(t, c.Cluster, "all nodes follow", companions.Healthy(3))
	const changesSQL = "SELECT count(*) FROM pg_logical_slot_peek_changes('feed', NULL, NULL) WHERE data ~ 'INSERT'"
	if got, want := queryOn[int](t, first, changesSQL), 2; got != want {
		t.Errorf("the slot has %d new rows, want %d", got, want)
	}
}

func TestConsumersDoNotWaitForAFrozenReplicaIfAnotherHasTheChange(t *testing.T) {
	tier.Nightly(t)
	c := startCopiedSlot(t, 3)
	primary := c.primary()
	replicas := othersThan(c.Cluster, primary)
	harness.Await(t, "the consumers to wait for both replicas", func() bool {
		return valueOn(t, primary, "SELECT (current_setting('synchronized_standby_slots') ~ ',')::text") == "true"
	})
	consume := func(limit time.Duration) (rows int, err error) {
		conn := connectTo(t, primary)
		defer conn.Close(t.Context())
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		err = conn.QueryRow(ctx, "SELECT count(*) FROM pg_logical_slot_get_changes('feed', NULL, NULL) WHERE data ~ 'INSERT'").Scan(&rows)
		return rows, err
	}
	pgtest.OK(t, replicas[0].Freeze())
	execOn(t, primary, "INSERT INTO events VALUES (1)")
	began := time.Now()
	if rows, err := consume(25 * time.Second); err != nil || rows != 1 { // before any timeout ends the replica's connection
		t.Fatalf("with one frozen replica, the consumer gets %d rows, error %v; want 1", rows, err)
	}
	t.Logf("FIGURES the consumer has waited for %v", time.Since(began))

	receiver := queryOn[int](t, replicas[1], "SELECT pid FROM pg_stat_wal_receiver")
	pgtest.OK(t, syscall.Kill(receiver, syscall.SIGSTOP))
	defer syscall.Kill(receiver, syscall.SIGCONT)
	execOn(t, primary, "INSERT INTO events VALUES (2)")
	if rows, err := consume(4 * time.Second); err == nil {
		t.Errorf("the consumer gets %d rows that no replica has", rows)
	}
}

// PostgreSQL goes on with the slot of the former primary: it follows the original, and ends with it.
func TestARestingSlotOfAFormerPrimaryFollowsItsOriginal(t *testing.T) {
	tier.Nightly(t)
	c := startCopiedSlot(t, 2)
	first, second := c.primary(), standbyOf(t, c.Cluster)
	awaitSwitchover(t, c.Cluster, second)
	awaitBulletin(t, c.Cluster, "the former primary follows", companions.Healthy(2))
	execOn(t, second, "INSERT INTO events VALUES (1)")
	at := queryOn[string](t, second, "SELECT end_lsn::text FROM pg_replication_slot_advance('feed', pg_current_wal_lsn())")
	harness.Await(t, "the copy to advance", func() bool {
		return valueOn(t, first, "SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = 'feed' AND NOT temporary") == at
	})
	execOn(t, second, "SELECT pg_drop_replication_slot('feed')")
	awaitSlots(t, first, "")
}
