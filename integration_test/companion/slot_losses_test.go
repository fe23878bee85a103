package companion_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
)

func (c *slotCluster) addWitness(name string) {
	c.t.Helper()
	_, err := c.Add(name, true)
	pgtest.OK(c.t, err)
	awaitBulletin(c.t, c.Cluster, name+" has joined", companions.Healthy(len(c.Nodes)))
}

// restartCompanion restarts the companion of the primary, and waits until it reports so many slots.
func (c *slotCluster) restartCompanion(n *companions.Node, slots int) {
	c.t.Helper()
	pgtest.OK(c.t, n.StopCompanion())
	pgtest.OK(c.t, n.Start())
	harness.Await(c.t, "a report of the new companion", func() bool {
		b, err := n.Bulletin(c.t.Context())
		return err == nil && b.Primary == n.Name && len(reportedIn(b, n).Slots) == slots
	})
}

// The only replica confirms all commits, so it is not restarted for a copy.
func TestTheLossOfASlotMustBeForcedAndStaysUntilItIsDismissed(t *testing.T) {
	tier.CI(t)
	c, ctx := startSlotCluster(t, 2, "--replication_mode=semisync", "--min_replicas=1"), pgtest.Context(t)
	first, second := c.primary(), standbyOf(t, c.Cluster)
	const create = "SELECT pg_create_logical_replication_slot('feed', 'test_decoding')"
	execOn(t, first, create)
	if !testing.Short() {
		refusesSwitchover(t, c.Cluster, second.Name, "would lose the replication slots feed")
	}
	_, err := operator(t, c.Nodes...).ForceSwitchover(ctx, second.Name)
	pgtest.OK(t, err)
	awaitFinding(t, c.Cluster, "slot_dropped", second, "feed")
	awaitSlots(t, first, "")

	execOn(t, second, create)
	awaitBulletin(t, c.Cluster, "the new slot is reported", func(b *topology.Bulletin) bool { return len(reportedIn(b, second).Slots) == 1 })
	if !hasFinding(t, c.Cluster, "slot_dropped", second, "feed") {
		t.Fatal("the finding has ended when the slot was created again")
	}
	c.restartCompanion(second, 1)
	awaitFinding(t, c.Cluster, "slot_dropped", second, "feed")
	if _, err := operator(t, c.Nodes...).Dismiss(ctx, "food"); err == nil {
		t.Error("the loss of an unknown slot was dismissed")
	}
	_, err = operator(t, c.Nodes...).Dismiss(ctx, "feed")
	pgtest.OK(t, err)
	harness.Await(t, "the finding to end", func() bool { return !hasFinding(t, c.Cluster, "slot_dropped", second, "") })
}

// An open transaction on the subscriber keeps the copy of the table from ending.
func TestASwitchoverWaitsForTheFirstCopyOfATable(t *testing.T) {
	tier.Nightly(t)
	if harness.Major < 14 {
		t.Skip("the slot is temporary, and the subscriber begins again")
	}
	c, ctx := startSlotCluster(t, 2), pgtest.Context(t)
	first, second := c.primary(), standbyOf(t, c.Cluster)
	s := startConsumers(c)
	c.awaitCopies(2)
	const table = "CREATE TABLE late (id int PRIMARY KEY)"
	execOn(t, first, table, "INSERT INTO late VALUES (1)", "GRANT SELECT ON late TO consumer", "ALTER PUBLICATION events ADD TABLE late")
	s.onSubscriber(table)
	blocker, err := pgconn.Connect(ctx, s.subscriber.DSN())
	pgtest.OK(t, err)
	defer blocker.Close(ctx)
	pgtest.OK(t, blocker.Exec(ctx, "BEGIN; INSERT INTO late VALUES (1)").Close())
	s.onSubscriber("ALTER SUBSCRIPTION events REFRESH PUBLICATION")
	harness.Await(t, "the slot for the table", func() bool {
		return valueOn(t, first, "SELECT count(confirmed_flush_lsn)::text FROM pg_replication_slots WHERE slot_name ~ '_sync_'") == "1"
	})
	refusesSwitchover(t, c.Cluster, second.Name, "a subscriber is copying a table")
	pgtest.OK(t, blocker.Exec(ctx, "ROLLBACK").Close())
	awaitSwitchover(t, c.Cluster, second)
	s.check("after the switchover")
	awaitNoProblem(t, c.Cluster)
}

func TestALongWaitOfTheReplayLosesNoSlot(t *testing.T) {
	tier.CI(t)
	failOverWhileTheReplayWaits(t, func(*slotCluster, *companions.Node) {})
}

// The hold ends with the companion, so the copy is usable only after it has caught up in the promotion.
func TestACopyThatIsBehindSurvivesARestartOfItsCompanionAndAFailover(t *testing.T) {
	tier.Nightly(t)
	skipIfServersCopySlots(t)
	failOverWhileTheReplayWaits(t, func(c *slotCluster, replica *companions.Node) {
		pgtest.OK(t, replica.StopCompanion())
		pgtest.OK(t, replica.Start())
		awaitFinding(t, c.Cluster, "slot_not_copied", replica, "feed")
	})
}

// failOverWhileTheReplayWaits lets a report hold up the replay of the only replica, while the consumer goes on and
// the catalog changes.
func failOverWhileTheReplayWaits(t *testing.T, beforeCrash func(c *slotCluster, replica *companions.Node)) {
	t.Helper()
	c, ctx := startSlotCluster(t, 2, "--max_failover_lag=0"), pgtest.Context(t)
	primary, replica := c.primary(), standbyOf(t, c.Cluster)
	execOn(t, primary, "CREATE TABLE reported (n int)")
	c.createSlot("feed", "test_decoding")
	consume := func() {
		execOn(t, primary, "CREATE TABLE brief AS SELECT 1 AS n", "DROP TABLE brief", "CHECKPOINT",
			"SELECT pg_replication_slot_advance('feed', pg_current_wal_lsn())", "VACUUM pg_class")
	}
	if harness.Major >= 17 {
		stop := repeat(t, time.Second, func(context.Context) { consume() })
		c.awaitCopies(1)
		stop()
	}
	c.awaitCopies(1)
	c.addWitness("w1")
	execOn(t, replica, "ALTER SYSTEM SET max_standby_streaming_delay = -1", "SELECT pg_reload_conf()")
	report := connectTo(t, replica)
	defer report.Close(ctx)
	_, err := report.Exec(ctx, "BEGIN; SELECT FROM reported")
	pgtest.OK(t, err)
	execOn(t, primary, "ALTER TABLE reported ADD m int")
	for end := time.Now().Add(tier.Size(3*time.Second, 70*time.Second)); time.Now().Before(end); <-time.After(time.Second) {
		consume()
	}
	execOn(t, primary, "INSERT INTO events VALUES (1)")
	written := queryOn[string](t, primary, "SELECT pg_current_wal_flush_lsn()::text")
	harness.Await(t, "the replica to have the WAL", func() bool {
		return valueOn(t, replica, fmt.Sprintf("SELECT (pg_last_wal_receive_lsn() >= '%s')::text", written)) == "true"
	})
	if got := queryOn[int](t, replica, "SELECT count(*) FROM events"); got != 0 {
		t.Fatal("the replay has not waited")
	}
	beforeCrash(c, replica)
	pgtest.OK(t, primary.Kill())
	awaitBulletin(t, c.Cluster, "a new primary", companions.NewPrimary(primary.Name))
	if got := queryOn[int](t, replica, "SELECT count(*) FROM pg_logical_slot_peek_changes('feed', NULL, NULL) WHERE data ~ 'events: INSERT'"); got != 1 {
		t.Errorf("the slot has %d new rows, want 1", got)
	}
}

// The consumer has connected to PostgreSQL directly, and has a commit that the replicas never got. It returns only after a
// restart of the new primary's companion.
func TestAConsumerThatIsAheadOfTheNewPrimaryLosesItsSlot(t *testing.T) {
	tier.Nightly(t)
	skipIfServersCopySlots(t)
	c, ctx := startSlotCluster(t, 3), pgtest.Context(t)
	c.createSlot("ahead", "test_decoding")
	c.createSlot("behind", "test_decoding")
	c.awaitCopies(2)
	old := c.primary()
	before := queryOn[string](t, old, "SELECT pg_current_wal_flush_lsn()::text")
	pgtest.OK(t, old.Kill())
	awaitBulletin(t, c.Cluster, "a new primary", companions.NewPrimary(old.Name))
	next := c.primary()
	pgtest.OK(t, old.Start())
	awaitBulletin(t, c.Cluster, "the old primary follows", companions.Healthy(3))
	c.restartCompanion(next, 2)
	for slot, start := range map[string]string{"behind": before, "ahead": "1/0"} {
		consumer, err := pgconn.Connect(ctx, fmt.Sprintf("postgres://%s@%s/postgres?replication=database", pgctl.Superuser, next.Postgres))
		pgtest.OK(t, err)
		t.Cleanup(func() { consumer.Close(context.Background()) })
		consumer.Frontend().Send(&pgproto3.Query{String: fmt.Sprintf("START_REPLICATION SLOT %s LOGICAL %s", slot, start)})
		pgtest.OK(t, consumer.Frontend().Flush())
	}
	awaitFinding(t, c.Cluster, "slot_dropped", next, "ahead")
	awaitFinding(t, c.Cluster, "slot_not_gated", next, "behind")
	awaitSlots(t, next, "behind")
}

// In async, the primary and the only replica with a change are lost together. The consumer leaves its position to the slot,
// so nothing shows later that it is ahead.
func TestAConsumerThatMayBeAheadIsReported(t *testing.T) {
	tier.Nightly(t)
	skipIfServersCopySlots(t)
	c, ctx := startSlotCluster(t, 3), pgtest.Context(t)
	c.createSlot("feed", "test_decoding")
	c.awaitCopies(1)
	primary := c.primary()
	replicas := othersThan(c.Cluster, primary)
	c.addWitness("w1")
	c.addWitness("w2")
	pgtest.OK(t, replicas[1].Kill())
	execOn(t, primary, "INSERT INTO events VALUES (1)")
	var got int
	pgtest.OK(t, c.awaitConsumer().QueryRow(ctx, "SELECT count(*) FROM pg_logical_slot_get_changes('feed', NULL, NULL) WHERE data ~ 'INSERT'").Scan(&got))
	if got != 1 {
		t.Fatalf("the consumer has %d rows, want 1", got)
	}
	onEach(t, []*companions.Node{primary, replicas[0]}, (*companions.Node).Kill)
	pgtest.OK(t, replicas[1].Start())
	awaitBulletin(t, c.Cluster, "the replica without the row is the primary", func(b *topology.Bulletin) bool { return b.Primary == replicas[1].Name })
	awaitFinding(t, c.Cluster, "slot_ahead", replicas[1], "feed")
}

// The target waits for a copy, so that the test can create a slot after the primary was prepared. PostgreSQL 17 may also
// still have the copy of a slot that is gone.
func TestSlotsThatChangeDuringASwitchoverAreNeitherLostNorRevived(t *testing.T) {
	tier.Nightly(t)
	c, ctx := startSlotCluster(t, 2), pgtest.Context(t)
	first, second := c.primary(), standbyOf(t, c.Cluster)
	c.createSlot("kept", "test_decoding") // after the last slot, a replica of 17 would reconnect and cancel the switchover
	c.createSlot("gone", "test_decoding")
	c.awaitCopiesOfIdleSlots(2)
	const checkpoint = "SELECT checkpoint_lsn::text FROM pg_control_checkpoint()"
	execOn(t, first, "SELECT pg_create_logical_replication_slot('uncopied', 'test_decoding')")
	before := queryOn[string](t, first, checkpoint)
	result := make(chan error, 1)
	go func() {
		_, err := operator(t, c.Nodes...).ForceSwitchover(ctx, second.Name)
		result <- err
	}()
	harness.Await(t, "the checkpoint of the switchover", func() bool { return valueOn(t, first, checkpoint) != before })
	<-time.After(time.Second)
	execOn(t, first, "SELECT pg_create_logical_replication_slot('late', 'test_decoding')")
	execOn(t, first, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name IN ('gone', 'uncopied')")
	pgtest.OK(t, <-result)
	awaitFinding(t, c.Cluster, "slot_dropped", second, "late")
	awaitSlots(t, second, "kept")
	harness.Await(t, "the former primary to drop its slots", func() bool {
		return valueOn(t, first, "SELECT count(*)::text FROM pg_replication_slots WHERE slot_name IN ('late', 'gone')") == "0"
	})
}

// A slot that was a copy still counts as one after a promotion, so the former primary cannot drop it.
func TestAFormerPrimaryCopiesSlotsAlthoughOneOfItsOwnIsAhead(t *testing.T) {
	tier.Nightly(t)
	if harness.Major < 17 {
		t.Skip("the companions copy the slots")
	}
	c, ctx := startSlotCluster(t, 2), pgtest.Context(t)
	first, second := c.primary(), standbyOf(t, c.Cluster)
	switchTo := func(n *companions.Node) {
		t.Helper()
		harness.Await(t, "a switchover to "+n.Name, func() bool {
			_, err := operator(t, c.Nodes...).Switchover(ctx, n.Name)
			return err == nil
		})
		awaitBulletin(t, c.Cluster, "the replica streams", companions.Healthy(2))
	}
	c.createCopiedSlot("feed")
	switchTo(second)
	c.awaitCopiesOfIdleSlots(1)
	<-time.After(7 * time.Second) // the pauses of an idle slotsync worker double (wait_for_slot_activity in slotsync.c)
	execOn(t, second, "INSERT INTO events VALUES (1)", "SELECT pg_logical_slot_get_changes('feed', NULL, NULL)")
	const position = "SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = 'feed'"
	confirmed := queryOn[string](t, second, position)
	switchTo(first)
	harness.Await(t, "the slot to be at "+confirmed, func() bool { return valueOn(t, first, position) == confirmed })
}
