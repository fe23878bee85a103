package companion_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func skipIfServersCopySlots(t *testing.T) {
	t.Helper()
	if harness.Major >= 17 {
		t.Skip("PostgreSQL copies the slots itself")
	}
}

func awaitSlots(t *testing.T, n *companions.Node, want string) {
	t.Helper()
	harness.Await(t, fmt.Sprintf("%s to have the logical slots %q", n.Name, want), func() bool {
		return valueOn(t, n, "SELECT '.' || coalesce(string_agg(slot_name, ',' ORDER BY slot_name), '') FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary") == "."+want
	})
}

// The slot begins at a list of running transactions that is not empty. From there, decoding needs the saved snapshot.
func TestACopyThatBeginsBesideAnOpenTransactionSkipsNoCommit(t *testing.T) {
	tier.CI(t)
	skipIfServersCopySlots(t)
	c, ctx := startSlotCluster(t, 2, "--exclude_slots=tmp_*"), pgtest.Context(t)
	first, second, operator := c.primary(), standbyOf(t, c.Cluster), operator(t, c.Nodes...)
	_, err := operator.Pause(ctx)
	pgtest.OK(t, err)
	c.createSlot("feed", "test_decoding")
	c.createSlot("tmp_1", "test_decoding")
	for range 2 {
		execOn(t, first, "BEGIN; SELECT pg_current_xact_id(); CHECKPOINT; COMMIT", "SELECT pg_replication_slot_advance('feed', pg_current_wal_lsn())")
	}
	execOn(t, first, "INSERT INTO events VALUES (1)")
	awaitFinding(t, c.Cluster, "slot_not_copied", second, "feed")
	_, err = operator.Resume(ctx)
	pgtest.OK(t, err)
	awaitSlots(t, second, "feed")
	awaitBulletin(t, c.Cluster, "the replica streams", companions.Healthy(2))
	harness.Await(t, "the dry run to name both slots", func() bool {
		plan, err := operator.PlanSwitchover(ctx, "")
		return err == nil && slices.Contains(plan.Steps, "keep the replication slots feed") && strings.Contains(fmt.Sprint(plan), "lose the replication slots tmp_1")
	})
	awaitSwitchover(t, c.Cluster, second)
	if got := queryOn[int](t, second, "SELECT count(*) FROM pg_logical_slot_peek_changes('feed', NULL, NULL) WHERE data ~ 'INSERT'"); got != 1 {
		t.Errorf("the copy has %d new rows, want 1", got)
	}
	awaitSlots(t, first, "feed")
	execOn(t, second, "SELECT pg_drop_replication_slot('feed')")
	awaitSlots(t, first, "")
}

// The only replica confirms all commits, so it is not restarted.
func TestASwitchoverThatLosesASlotMustBeForced(t *testing.T) {
	tier.Nightly(t)
	c, ctx := startSlotCluster(t, 2, "--replication_mode=semisync", "--min_replicas=1"), pgtest.Context(t)
	first, second := c.primary(), standbyOf(t, c.Cluster)
	execOn(t, first, "SELECT pg_create_logical_replication_slot('feed', 'test_decoding')")
	refusesSwitchover(t, c.Cluster, second.Name, "would lose the replication slots feed")
	_, err := operator(t, c.Nodes...).ForceSwitchover(ctx, second.Name)
	pgtest.OK(t, err)
	awaitFinding(t, c.Cluster, "slot_dropped", second, "feed")
	awaitSlots(t, first, "")
}

// The consumer has connected to PostgreSQL directly, and has a commit that the replicas never got.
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
