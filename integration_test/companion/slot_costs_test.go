package companion_test

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/topology"
)

// createCopiedSlot creates a slot, and waits for its copies. PostgreSQL 17 completes them only while the slot moves.
func (c *slotCluster) createCopiedSlot(name string) {
	c.t.Helper()
	c.createSlot(name, "test_decoding")
	c.awaitCopiesOfIdleSlots(1)
}

// awaitCopiesOfIdleSlots is like awaitCopies, for slots without consumers.
func (c *slotCluster) awaitCopiesOfIdleSlots(slots int) {
	c.t.Helper()
	if primary := c.primary(); harness.Major >= 17 {
		defer repeat(c.t, 200*time.Millisecond, func(context.Context) {
			valueOn(c.t, primary, "SELECT count(pg_replication_slot_advance(slot_name, pg_current_wal_lsn()))::text FROM pg_replication_slots WHERE failover")
		})()
	}
	c.awaitCopies(slots)
}

// awaitNothingOfSlots waits until a node has no logical slot, and none of the slots that the companions make for one.
func awaitNothingOfSlots(t *testing.T, n *companions.Node) {
	t.Helper()
	harness.Await(t, n.Name+" to have no slots", func() bool {
		return valueOn(t, n, "SELECT count(*)::text FROM pg_replication_slots WHERE slot_name <> 'helios_unread'") == "0"
	})
}

func (c *slotCluster) setParameter(name, value string) {
	c.t.Helper()
	harness.Await(c.t, name+" to be set", func() bool {
		_, err := operator(c.t, c.Nodes...).ChangeParameters(pgtest.Context(c.t), api.ParametersPatch{Set: map[string]string{name: value}})
		c.t.Log(name, "=", value, err)
		return err == nil
	})
}

func TestAStoppedConsumerHoldsBackOnlyTheCatalogAndLeavesNothing(t *testing.T) {
	tier.CI(t)
	c := startSlotCluster(t, 2)
	primary, replica := c.primary(), standbyOf(t, c.Cluster)
	c.setParameter("hot_standby_feedback", "on")
	if harness.Major >= 14 {
		c.setParameter("idle_session_timeout", "10s")
	}
	c.createCopiedSlot("feed")
	harness.Await(t, "feedback", func() bool {
		return valueOn(t, primary, "SELECT count(backend_xmin)::text FROM pg_stat_replication") == "1"
	})
	execOn(t, primary, "CREATE TABLE unrelated AS SELECT generate_series(1, 10000)", "DELETE FROM unrelated")
	harness.Await(t, "VACUUM to remove the dead rows", func() bool {
		execOn(t, primary, "VACUUM unrelated")
		return valueOn(t, primary, "SELECT pg_relation_size('unrelated')::text") == "0"
	})
	const held = "SELECT concat_ws(' ', catalog_xmin IS NOT NULL, xmin, restart_lsn) FROM pg_replication_slots WHERE slot_name ~ '^helios_catalog_'"
	harness.Await(t, "a slot that holds only the catalog", func() bool { return valueOn(t, primary, held) == "t" })
	if !testing.Short() {
		const holder = "SELECT active_pid::text FROM pg_replication_slots WHERE slot_name ~ '^helios_catalog_'"
		before := valueOn(t, primary, holder)
		awaitBulletin(t, c.Cluster, "the held vacuum is reported", func(b *topology.Bulletin) bool {
			return slices.ContainsFunc(reportedIn(b, primary).Problems, func(p topology.Problem) bool {
				return p.Code == "vacuum_held" && strings.Contains(p.What, "slot feed holds back the vacuum of the catalog")
			})
		})
		if valueOn(t, primary, holder) != before {
			t.Error("the session that holds the catalog has ended")
		}
	}

	execOn(t, primary, "SELECT pg_drop_replication_slot('feed')")
	awaitNothingOfSlots(t, replica)
	awaitNothingOfSlots(t, primary)
	if got := queryOn[string](t, replica, "SHOW hot_standby_feedback"); got != "on" {
		t.Errorf("hot_standby_feedback is %s, but the operator has set it", got)
	}
}

// PostgreSQL 17 copies slots only with hot_standby_feedback, which the operator has not asked for.
func TestASlotDoesNotMakeAReportOrADelayHoldBackTheVacuum(t *testing.T) {
	tier.Nightly(t)
	c, ctx := startSlotCluster(t, 2), pgtest.Context(t)
	primary, replica := c.primary(), standbyOf(t, c.Cluster)
	c.createCopiedSlot("feed")
	delayed, err := c.Add("n3", false, "--apply_delay=10m")
	pgtest.OK(t, err)
	harness.Await(t, "the delayed replica", func() bool { return valueOn(t, delayed, "SELECT pg_is_in_recovery()::text") == "true" })
	report := connectTo(t, replica)
	defer report.Close(ctx)
	_, err = report.Exec(ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM events")
	pgtest.OK(t, err)
	<-time.After(3 * time.Second) // for the surveys, and for wal_receiver_status_interval
	execOn(t, primary, "CREATE TABLE unrelated AS SELECT generate_series(1, 10000)", "DELETE FROM unrelated")
	harness.Await(t, "VACUUM to remove the dead rows", func() bool {
		execOn(t, primary, "VACUUM unrelated")
		return valueOn(t, primary, "SELECT pg_relation_size('unrelated')::text") == "0"
	})
	if got := queryOn[string](t, delayed, "SHOW hot_standby_feedback"); got != "off" {
		t.Errorf("hot_standby_feedback of the delayed replica is %s", got)
	}
}

func TestOnlyALastingSlotRestartsAReplicaThatNeedsIt(t *testing.T) {
	tier.Nightly(t)
	skipIfServersCopySlots(t)
	c, ctx := startSlotCluster(t, 3), pgtest.Context(t)
	primary := c.primary()
	replicas := othersThan(c.Cluster, primary)
	const started = "SELECT pg_postmaster_start_time()::text"
	before := []string{queryOn[string](t, replicas[0], started), queryOn[string](t, replicas[1], started)}
	for i := range 3 {
		c.createSlot(fmt.Sprint("brief", i), "test_decoding")
		<-time.After(4 * time.Second)
		execOn(t, primary, fmt.Sprintf("SELECT pg_drop_replication_slot('brief%d')", i))
	}
	for i, n := range replicas {
		if valueOn(t, n, started) != before[i] {
			t.Fatalf("%s was restarted for a brief slot", n.Name)
		}
	}

	operator := operator(t, c.Nodes...)
	_, err := operator.Maintenance(ctx, replicas[1].Name, true)
	pgtest.OK(t, err)
	c.createSlot("feed", "test_decoding")
	awaitSlots(t, replicas[0], "feed")
	harness.Await(t, "the restart in the history", func() bool {
		h, err := operator.History(ctx, 0)
		return err == nil && len(h.Restarts) == 1 && h.Restarts[0].Node == replicas[0].Name && strings.Contains(h.Restarts[0].By, "logical slots")
	})
	if valueOn(t, replicas[1], started) != before[1] {
		t.Error("the replica in maintenance was restarted")
	}
	_, err = operator.Maintenance(ctx, replicas[1].Name, false)
	pgtest.OK(t, err)
	awaitSlots(t, replicas[1], "feed")
}

func TestAReplicaReturnsAfterTheSlotAndItsWALLevelHaveGone(t *testing.T) {
	tier.Nightly(t)
	c := startSlotCluster(t, 2)
	primary, replica := c.primary(), standbyOf(t, c.Cluster)
	c.setParameter("wal_level", "logical")
	execOn(t, replica, "ALTER SYSTEM RESET wal_level")
	c.createCopiedSlot("feed")
	c.addWitness("w1")
	pgtest.OK(t, replica.Halt())
	execOn(t, primary, "SELECT pg_drop_replication_slot('feed')")
	c.setParameter("wal_level", "replica")
	pgtest.OK(t, replica.Start())
	awaitBulletin(t, c.Cluster, "the replica is back", companions.Healthy(3))
	if got := queryOn[string](t, replica, "SHOW wal_level"); got != "replica" {
		t.Errorf("wal_level is %s", got)
	}
	awaitNothingOfSlots(t, replica)
}

func TestServersThatLeaveKeepNoCopiesAndNoSlotsForThem(t *testing.T) {
	tier.Nightly(t)
	c, ctx := startSlotCluster(t, 2), pgtest.Context(t)
	primary, replica := c.primary(), standbyOf(t, c.Cluster)
	c.createCopiedSlot("feed")
	leave := func(n *companions.Node) string {
		out, err := exec.CommandContext(ctx, harness.Helios(t), leaveCommand(n)...).CombinedOutput()
		if err != nil {
			t.Fatalf("helios leave on %s: %v\n%s", n.Name, err, out)
		}
		return string(out)
	}
	pgtest.OK(t, replica.StopCompanion())
	harness.Await(t, "the replica to stream from the primary's server", func() bool {
		return valueOn(t, primary, "SELECT count(*)::text FROM pg_stat_replication WHERE application_name = '"+replica.Name+"'") == "1"
	})
	pgtest.OK(t, primary.StopCompanion())
	leave(primary)
	execOn(t, primary, "SELECT pg_drop_replication_slot('feed')")
	awaitNothingOfSlots(t, primary)
	if out := leave(replica); harness.Major >= 17 && disk.Exists(filepath.Join(replica.Dir, "pg_replslot", "feed")) {
		if !strings.Contains(out, "stop PostgreSQL, and run helios leave again") {
			t.Errorf("helios leave does not name the remedy:\n%s", out)
		}
		pgtest.OK(t, replica.StopPostgres(ctx, pgctl.Fast))
		leave(replica)
	}
	if disk.Exists(filepath.Join(replica.Dir, "pg_replslot", "feed")) {
		t.Error("the copy has stayed")
	}
}
