package companion_test

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
)

// awaitReported waits until a node reports a problem with a code and a text, or no longer does.
func awaitReported(t *testing.T, c *companions.Cluster, n *companions.Node, want bool, code, text string) {
	t.Helper()
	awaitBulletin(t, c, fmt.Sprintf("%s reports %s: %v", n.Name, code, want), func(b *topology.Bulletin) bool {
		return want == slices.ContainsFunc(reportedIn(b, n).Problems, func(p topology.Problem) bool { return p.Code == code && strings.Contains(p.What, text) })
	})
}

// Each finding ends when its remedy is followed.
func TestRisksOfAWorkingClusterAreFound(t *testing.T) {
	tier.CI(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Flags: []string{semisyncFlag}})
	n1, n2 := c.Nodes[0], c.Nodes[1]
	execOn(t, n1, "CREATE SUBSCRIPTION feed CONNECTION 'host=/nonexistent' PUBLICATION p WITH (connect = false)", "ALTER SUBSCRIPTION feed ENABLE",
		"ALTER DATABASE template1 SET default_transaction_read_only = true", "SELECT pg_create_physical_replication_slot('forgotten', true)")
	awaitReported(t, c, n1, true, "subscription", "feed")
	awaitReported(t, c, n1, true, "read_only_database", "template1")
	execOn(t, n1, "ALTER SUBSCRIPTION feed SET (synchronous_commit = on)", "ALTER DATABASE template1 RESET default_transaction_read_only")
	awaitReported(t, c, n1, false, "subscription", "")
	awaitReported(t, c, n1, false, "read_only_database", "")
	awaitSwitchover(t, c, n2)
	awaitReported(t, c, n1, true, "slot_stale", "forgotten")
}

// The remedy of the finding "subscription": the publisher sends the rows again that only the old primary had.
func TestASynchronousSubscriptionLosesNoRowInAFailover(t *testing.T) {
	tier.Nightly(t)
	ctx := pgtest.Context(t)
	publisher := pgtest.New(t, pgtest.Options{Settings: map[string]string{"wal_level": "logical"}})
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true, Flags: []string{semisyncFlag}})
	primary, replica, source := c.Nodes[0], c.Nodes[1], publisher.Primary()
	const table = "CREATE TABLE feed (id int PRIMARY KEY)"
	pgtest.OK(t, source.Exec(ctx, table+"; CREATE PUBLICATION feed FOR TABLE feed"))
	execOn(t, primary, table, "CREATE SUBSCRIPTION feed CONNECTION '"+source.DSN()+"' PUBLICATION feed WITH (copy_data = false, synchronous_commit = on)")
	haltNode(t, replica)
	pgtest.OK(t, source.Exec(ctx, "INSERT INTO feed VALUES (1)"))
	end := harness.ValueOf[string](t, ctx, source, "SELECT pg_current_wal_lsn()::text")
	harness.Await(t, "the primary to wait with the row, or to confirm it", func() bool {
		return queryOn[bool](t, primary, "SELECT EXISTS (SELECT FROM pg_stat_subscription JOIN pg_stat_activity USING (pid) WHERE wait_event = 'SyncRep')") ||
			harness.ValueOf[bool](t, ctx, source, "SELECT confirmed_flush_lsn >= '"+end+"' FROM pg_replication_slots WHERE slot_name = 'feed'")
	})
	pgtest.OK(t, primary.Kill())
	pgtest.OK(t, replica.Start())
	awaitBulletin(t, c, "a new primary", companions.NewPrimary(primary.Name))
	pgtest.OK(t, primary.Start()) // commits need a standby
	pgtest.OK(t, source.Exec(ctx, "INSERT INTO feed VALUES (2)"))
	harness.Await(t, "the next row", func() bool { return valueOn(t, replica, "SELECT max(id)::text FROM feed") == "2" })
	if n := queryOn[int](t, replica, "SELECT count(*) FROM feed"); n != 2 {
		t.Errorf("the new primary has %d rows, want 2", n)
	}
}

// PostgreSQL's own timeout is off, so only the companion notices that no WAL arrives.
func TestAFrozenWALReceiverIsReplaced(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 2})
	primary, replica := c.Nodes[0], c.Nodes[1]
	pgtest.OK(t, setParameters(t, operator(t, c.Nodes...), "wal_receiver_timeout=0"))
	awaitParameter(t, "wal_receiver_timeout", "0", replica)
	frozen := queryOn[int](t, replica, "SELECT pid FROM pg_stat_wal_receiver")
	pgtest.OK(t, syscall.Kill(frozen, syscall.SIGSTOP))
	execOn(t, primary, "CREATE TABLE t ()")
	harness.Await(t, "the replica to receive WAL again", func() bool { return queryOn[bool](t, replica, "SELECT to_regclass('t') IS NOT NULL") })
	awaitNoProblem(t, c)
}
