package companion_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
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
	c.createSlot("feed", "test_decoding")
	c.createSlot("tmp_1", "test_decoding")
	for range 2 {
		execOn(t, first, "BEGIN; SELECT pg_current_xact_id(); CHECKPOINT; COMMIT", "SELECT pg_replication_slot_advance('feed', pg_current_wal_lsn())")
	}
	execOn(t, first, "INSERT INTO events VALUES (1)")
	awaitFinding(t, c.Cluster, "slot_not_copied", second, "feed")
	c.restart(second.Name)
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
