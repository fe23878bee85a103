package companion_test

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// withFlags returns an Options.Place that gives flags to nodes, by name.
func withFlags(flags map[string][]string) func(*companions.Node) error {
	return func(n *companions.Node) error {
		n.Flags = append(n.Flags, flags[n.Name]...)
		return nil
	}
}

// restartWithFlags restarts a companion with other flags of its own.
func restartWithFlags(t *testing.T, n *companions.Node, drop string, add ...string) {
	t.Helper()
	pgtest.OK(t, n.StopCompanion())
	n.Flags = append(slices.DeleteFunc(n.Flags, func(flag string) bool { return flag == drop }), add...)
	pgtest.OK(t, n.Start())
}

// awaitOverview returns when the cluster fulfils the condition.
func awaitOverview(t testing.TB, c *companions.Cluster, what string, ok func(*api.Overview) bool) {
	t.Helper()
	asked := operator(t, c.Nodes...)
	harness.Await(t, what, func() bool {
		o, err := asked.Cluster(pgtest.Context(t))
		return err == nil && ok(o)
	})
}

// awaitReceived returns when a replica has all WAL that the primary has now.
func awaitReceived(t *testing.T, c *companions.Cluster, primary, replica *companions.Node) {
	t.Helper()
	end, err := wal.ParseLSN(valueOn(t, primary, "SELECT pg_current_wal_flush_lsn()::text"))
	pgtest.OK(t, err)
	awaitBulletin(t, c, fmt.Sprintf("%s has WAL up to %s", replica.Name, end), func(b *topology.Bulletin) bool {
		n := reportedIn(b, replica)
		return n.Streaming && n.Timeline == b.Timeline && n.ReceiveLSN >= end
	})
}

// forceFailover makes a node the primary by force.
func forceFailover(t *testing.T, c *companions.Cluster, old, to *companions.Node) {
	t.Helper()
	harness.Await(t, to.Name+" to be promoted by force", func() bool { // a busy machine may have no leader for a moment
		_, err := operator(t, to).Failover(pgtest.Context(t), api.Failover{To: to.Name, Force: true, AcceptLoss: old.Name})
		t.Log("failover --force:", err)
		return err == nil || primaryOf(t, c) == to
	})
}

// The delayed member follows two changes of the primary and a restart without replaying anything. Its
// promotion then has the rows of all three timelines.
func TestADelayedMemberKeepsReceivingAndIsPromotedByForce(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{
		Nodes: 3, Witness: true, Flags: []string{"--replication_mode=semisync", "--min_replicas=0"},
		Place: withFlags(map[string][]string{"n3": {"--apply_delay=1h", "--nonvoter"}}),
	})
	n1, n2, delayed := c.Node("n1"), c.Node("n2"), c.Node("n3")
	awaitOverview(t, c, "commits to wait for n2 alone", func(o *api.Overview) bool { return slices.Equal(o.SyncSet.Members, []string{"n2"}) })
	execOn(t, n1, "CREATE TABLE late AS SELECT 1 AS n")
	awaitSwitchover(t, c, n2)
	execOn(t, n2, "INSERT INTO late VALUES (2)", "SELECT pg_switch_wal()", "INSERT INTO late VALUES (3)")
	awaitReceived(t, c, n2, delayed)

	pgtest.OK(t, delayed.Kill())
	execOn(t, n2, "INSERT INTO late VALUES (4)")
	pgtest.OK(t, delayed.Start())
	awaitReceived(t, c, n2, delayed)
	awaitSwitchover(t, c, n1)
	execOn(t, n1, "INSERT INTO late VALUES (5)")
	awaitReceived(t, c, n1, delayed)

	if got := valueOn(t, delayed, "SELECT (to_regclass('late') IS NULL)::text"); got != "true" {
		t.Errorf("the table is missing on the delayed member: %s, want true", got)
	}
	awaitHealthRoute(t, delayed, "/replica?lag=10h", http.StatusServiceUnavailable, "delayed by 1h")
	awaitHealthRoute(t, delayed, "/ready", http.StatusOK, "")
	awaitBulletin(t, c, "the lag is known", func(b *topology.Bulletin) bool { return reportedIn(b, delayed).Lag > time.Second })
	awaitNoProblem(t, c)

	forceFailover(t, c, n1, delayed)
	if got := valueOn(t, delayed, "SELECT string_agg(n::text, '' ORDER BY n) FROM late"); got != "12345" {
		t.Errorf("the promoted member has the rows %s, want 12345", got)
	}
}

// The only replica has a delay in PostgreSQL's own configuration, and was restarted.
func TestADelayedReplicaIsPromotedOnlyByForce(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true})
	old, delayed := c.Node("n1"), c.Node("n2")
	execOn(t, delayed, "ALTER SYSTEM SET recovery_min_apply_delay = '1h'", "SELECT pg_reload_conf()")
	awaitBulletin(t, c, "the delay is reported", func(b *topology.Bulletin) bool { return reportedIn(b, delayed).ApplyDelay == "1h" })
	refusesSwitchover(t, c, delayed.Name, "delayed by 1h")
	execOn(t, old, "CREATE TABLE late AS SELECT 1 AS n")
	awaitReceived(t, c, old, delayed)
	pgtest.OK(t, delayed.Kill())
	pgtest.OK(t, delayed.Start())
	awaitBulletin(t, c, "the replica is back", companions.Healthy(3))
	execOn(t, old, "INSERT INTO late VALUES (2)") // on the page that the replay has read already
	awaitReceived(t, c, old, delayed)
	pgtest.OK(t, old.Kill())
	restartWithFlags(t, delayed, "")
	awaitBulletin(t, c, "the election says why it waits", func(b *topology.Bulletin) bool {
		if b.Primary == delayed.Name {
			t.Fatal("the delayed replica was promoted without force")
		}
		return reportedIn(b, delayed).State == "up" && strings.Contains(strings.Join(b.Warnings, " "), "its replay is delayed")
	})
	if _, err := operator(t, delayed).Failover(pgtest.Context(t), api.Failover{To: delayed.Name}); err == nil {
		t.Error("a failover to the delayed replica was done without force")
	}
	forceFailover(t, c, old, delayed)
	execOn(t, delayed, "INSERT INTO late VALUES (3)")
	if got := valueOn(t, delayed, "SELECT string_agg(n::text, '' ORDER BY n) FROM late"); got != "123" {
		t.Errorf("the promoted replica has the rows %s, want 123", got)
	}
}

// A restart does not open a standby for sessions until its WAL shows that a transaction with many
// subtransactions has ended. Here the transaction is still open at the failover.
func TestADelayedMemberIsPromotedWhileATransactionHasManySubtransactions(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true, Flags: []string{"--lease=4s"}})
	old, delayed := c.Node("n1"), c.Node("n2")
	execOn(t, old, "CREATE TABLE late (n int)")
	conn := connectTo(t, old)
	defer conn.Close(t.Context())
	harness.PgxExec(t, pgtest.Context(t), conn, "BEGIN;"+strings.Repeat("SAVEPOINT s; INSERT INTO late VALUES (0);", 100))
	execOn(t, old, "CHECKPOINT")
	end := valueOn(t, old, "SELECT pg_current_wal_flush_lsn()::text")
	harness.Await(t, "the checkpoint to be replayed", func() bool {
		return valueOn(t, delayed, "SELECT (pg_last_wal_replay_lsn() >= '"+end+"')::text") == "true"
	})
	execOn(t, delayed, "CHECKPOINT", "ALTER SYSTEM SET recovery_min_apply_delay = '1h'", "SELECT pg_reload_conf()")
	awaitBulletin(t, c, "the delay is reported", func(b *topology.Bulletin) bool { return reportedIn(b, delayed).ApplyDelay == "1h" })
	execOn(t, old, "INSERT INTO late VALUES (1)")
	awaitReceived(t, c, old, delayed)

	forceFailover(t, c, old, delayed)
	execOn(t, delayed, "INSERT INTO late VALUES (2)")
	if got := valueOn(t, delayed, "SELECT string_agg(n::text, '' ORDER BY n) FROM late"); got != "12" {
		t.Errorf("the promoted member has the rows %s, want 12", got)
	}
	awaitBulletin(t, c, "the old primary follows", companions.Healthy(3))
}

// A delay is added to a member and removed again, by the configuration of its companion.
func TestADelayIsAddedAndRemoved(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true})
	primary, n := c.Node("n1"), c.Node("n2")
	db := harness.OpenDSN(t, c.DSN())
	awaitRefusal := func(want bool) {
		t.Helper()
		harness.Await(t, fmt.Sprint("the driver to refuse the replica: ", want), func() bool {
			pgtest.OK(t, db.PingContext(pgtest.Context(t)))
			return strings.Contains(fmt.Sprint(harness.ClusterOf(t, db).Status().Nodes), "delayed") == want
		})
	}
	restartWithFlags(t, n, "", "--apply_delay=90m")
	harness.Await(t, "PostgreSQL to have the delay", func() bool { return valueOn(t, n, "SHOW recovery_min_apply_delay") == "90min" })
	awaitRefusal(true)
	execOn(t, primary, "CREATE TABLE late ()")
	pgtest.OK(t, n.StopPostgres(pgtest.Context(t), pgctl.Fast))
	execOn(t, primary, "CREATE TABLE later ()")
	awaitReceived(t, c, primary, n)

	restartWithFlags(t, n, "--apply_delay=90m")
	awaitHealthRoute(t, n, "/replica", http.StatusOK, "")
	awaitRefusal(false)
	execOn(t, primary, "CREATE TABLE latest ()")
	harness.Await(t, "the replica to catch up", func() bool { return valueOn(t, n, "SELECT count(*)::text FROM late, later, latest") == "0" })
}

// hubsIn returns the hub of each node that has one.
func hubsIn(b *topology.Bulletin) map[string]string {
	hubs := map[string]string{}
	for _, n := range b.Nodes {
		if n.Via != "" && n.State == "up" && n.Streaming {
			hubs[n.Name] = n.Via
		}
	}
	return hubs
}

// awaitHub returns the hub of the nodes, when all others stream from it.
func awaitHub(t *testing.T, c *companions.Cluster, nodes ...*companions.Node) (hub *companions.Node, others []*companions.Node) {
	t.Helper()
	awaitBulletin(t, c, "the zone streams from one hub", func(b *topology.Bulletin) bool {
		for _, hub = range nodes {
			want := map[string]string{}
			others = slices.DeleteFunc(slices.Clone(nodes), func(n *companions.Node) bool { return n == hub })
			for _, n := range others {
				want[n.Name] = hub.Name
			}
			if maps.Equal(hubsIn(b), want) {
				return true
			}
		}
		return false
	})
	return hub, others
}

// Commits need two standbys, and all standbys are in a remote zone: so the positions behind the hub must
// count, also with certificates. The hub fails, and then the primary.
func TestAZoneGetsItsWALThroughOneHub(t *testing.T) {
	tier.Nightly(t)
	far := []string{"--zone=far"}
	c := startCompanions(t, overTLS(t, companions.Options{
		Nodes: 4, Witness: true, Flags: []string{"--replication_mode=semisync", "--k=2", "--min_replicas=2", "--lease=4s"},
		Place: withFlags(map[string][]string{"n1": {"--zone=near"}, "n2": far, "n3": far, "n4": far}),
	}))
	primary := c.Node("n1")
	hub, others := awaitHub(t, c, c.Nodes[1:4]...)
	k := startLedgerWriters(t, c, writerCount)
	k.await(50)
	harness.Await(t, "one companion to stream from the primary's", func() bool {
		status, err := operator(t, primary).WAL(pgtest.Context(t))
		if err != nil {
			return false
		}
		direct := 0
		for _, s := range status.Subscribers {
			if s.Via == "" {
				direct++
			}
		}
		return direct == 1 && len(status.Subscribers) >= 4
	})

	lost := time.Now()
	pgtest.OK(t, hub.Freeze())
	awaitHub(t, c, others...)
	k.await(50)
	t.Logf("FIGURES write gap %v when the hub froze", k.ledger.Gap(lost))
	pgtest.OK(t, hub.Thaw())
	awaitHub(t, c, c.Nodes[1:4]...)
	awaitOverview(t, c, "commits to wait for any two", func(o *api.Overview) bool { return len(o.SyncSet.Members) == 3 })

	failOverOnce(t, c, k, machineCrashes)
	awaitBulletin(t, c, "the zone of the new primary has no hub", func(b *topology.Bulletin) bool { return len(hubsIn(b)) == 0 })
	k.audit(0)
}

// The only voter decides alone while the other member is away.
func TestMembersWithoutAVoteDoNotCount(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Place: withFlags(map[string][]string{"n2": {"--nonvoter"}})})
	primary, n := c.Node("n1"), c.Node("n2")
	pgtest.OK(t, n.Kill())
	_, err := operator(t, primary).Pause(pgtest.Context(t))
	pgtest.OK(t, err)
	n.Flags = slices.DeleteFunc(n.Flags, func(flag string) bool { return flag == "--nonvoter" })
	pgtest.OK(t, n.Start())
	awaitOverview(t, c, "n2 to vote", func(o *api.Overview) bool { return len(o.Members) == 2 && !o.Members[1].NonVoter })
}
