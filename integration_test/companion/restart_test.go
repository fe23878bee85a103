package companion_test

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/client"
	"github.com/heliosdb/helios/topology"
)

var restartRounds = flag.Int("restart-rounds", 1, "how often TestLimitsGoUpAndDownUnderLoad raises and lowers the limits")

// A restartCluster is a semisync cluster of three nodes, with an operator.
type restartCluster struct {
	*companions.Cluster
	t  *testing.T
	op *client.Client
}

func newRestartCluster(t *testing.T) *restartCluster {
	t.Helper()
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--replication_mode=semisync", "--k=1"}})
	return &restartCluster{Cluster: c, t: t, op: operator(t, c.Nodes...)}
}

// load runs a busyProgram at a low rate: see startBusyProgram.
func (c *restartCluster) load() (finish func()) {
	_, finish = startBusyProgram(c.t, c.Cluster, 5*time.Millisecond)
	return finish
}

// alter runs ALTER SYSTEM SET on the nodes, without a reload.
func (c *restartCluster) alter(nodes []*companions.Node, settings ...string) {
	c.t.Helper()
	for _, n := range nodes {
		for _, setting := range settings {
			execOn(c.t, n, "ALTER SYSTEM SET "+setting)
		}
	}
}

// show returns the result of a query for one text on a node, or the error.
func (c *restartCluster) show(n *companions.Node, expression string) string {
	return valueOn(c.t, n, "SELECT ("+expression+")::text")
}

func (c *restartCluster) want(setting, want string) {
	c.t.Helper()
	for _, n := range c.Nodes {
		if got := c.show(n, "current_setting('"+setting+"')"); got != want {
			c.t.Errorf("%s of %s = %s, want %s", setting, n.Name, got, want)
		}
	}
}

// begin gives an order, and returns its ID. It repeats the order while a busy machine makes a node look unfit.
func (c *restartCluster) begin(r api.Restart) string {
	c.t.Helper()
	r.ID = rand.Text()
	pgtest.OK(c.t, harness.Poll(pgtest.Context(c.t), 200*time.Millisecond, func() error {
		_, err := c.op.Restart(pgtest.Context(c.t), r)
		return err
	}))
	return r.ID
}

// until returns the order as soon as it fulfils the condition or has ended.
func (c *restartCluster) until(id string, ok func(*failover.Restart) bool) (o *failover.Restart) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 3*harness.AwaitLimit)
	defer cancel()
	pgtest.OK(c.t, harness.Poll(ctx, 20*time.Millisecond, func() error {
		overview, err := c.op.Cluster(ctx)
		if err != nil {
			return err
		}
		if o = overview.Restart; o == nil || o.ID != id || (o.Running() && !ok(o)) {
			return fmt.Errorf("the restart is %+v", o)
		}
		return nil
	}))
	return o
}

// await waits until an order is done, and returns the methods of its steps.
func (c *restartCluster) await(id string) string {
	c.t.Helper()
	o := c.until(id, func(*failover.Restart) bool { return false })
	if o.Status != failover.RestartDone {
		c.t.Fatalf("the restart is %+v, want it done", o)
	}
	var methods []string
	for _, step := range o.Steps {
		methods = append(methods, string(step.Method))
	}
	c.t.Logf("FIGURES %v took %v", methods, time.Since(o.At).Round(time.Millisecond))
	return strings.Join(methods, " ")
}

func (c *restartCluster) awaitPending(want string) {
	c.t.Helper()
	healthy := companions.Healthy(3)
	awaitBulletin(c.t, c.Cluster, "the pending restarts are "+want, func(b *topology.Bulletin) bool {
		return healthy(b) && !slices.ContainsFunc(b.Nodes, func(n topology.Reported) bool { return strings.Join(n.PendingRestart, " ") != want })
	})
}

func TestLimitsGoUpAndDownUnderLoad(t *testing.T) {
	tier.Nightly(t)
	c := newRestartCluster(t)
	finish := c.load()
	for range *restartRounds {
		c.alter(c.Nodes, "max_connections = 120", "max_wal_senders = 40", "shared_buffers = '24MB'")
		if got, want := c.await(c.begin(api.Restart{Pending: true})), "replica replica switchover"; got != want {
			t.Errorf("steps to raise: %s, want %s", got, want)
		}
		c.want("max_connections", "120")
		c.want("shared_buffers", "24MB")
		c.awaitPending("")

		c.alter(c.Nodes, "max_connections = 80", "max_wal_senders = 36")
		c.awaitPending("max_connections max_wal_senders")
		before := primaryOf(t, c.Cluster)
		if got, want := c.await(c.begin(api.Restart{Pending: true})), "in_place replica replica"; got != want {
			t.Errorf("steps to lower: %s, want %s", got, want)
		}
		c.want("max_connections", "80")
		c.want("max_wal_senders", "36")
		if now := primaryOf(t, c.Cluster); now != before {
			t.Errorf("the primary is %s after a restart of %s in place", now.Name, before.Name)
		}
	}
	if got := c.await(c.begin(api.Restart{Pending: true})); got != "" {
		t.Errorf("steps of a repeated order: %s, want none", got)
	}
	finish()
	history, err := c.op.History(t.Context(), 0)
	pgtest.OK(t, err)
	for _, h := range history.Transitions[1:] {
		t.Logf("FIGURES writes waited %.0f ms: %s", h.Timing.TotalMS, h.Reason)
	}
}

func TestARestartSurvivesTheLossOfTheLeader(t *testing.T) {
	tier.Nightly(t)
	c := newRestartCluster(t)
	finish := c.load()
	const started = "pg_postmaster_start_time()"
	before := map[string]string{}
	for _, n := range c.Nodes {
		before[n.Name] = c.show(n, started)
	}
	id := c.begin(api.Restart{All: true})
	c.until(id, func(o *failover.Restart) bool { return o.Steps[0].Status == failover.RestartDone })
	var leader string
	awaitOverview(t, c.Cluster, "a leader", func(o *api.Overview) bool {
		leader = o.Leader.Name
		return leader != ""
	})
	pgtest.OK(t, c.Node(leader).KillCompanion())
	awaitOverview(t, c.Cluster, "another leader", func(o *api.Overview) bool { return o.Leader.Name != "" && o.Leader.Name != leader })
	pgtest.OK(t, c.Node(leader).Start())
	c.await(id)
	for _, n := range c.Nodes {
		if c.show(n, started+" > '"+before[n.Name]+"'") != "true" {
			t.Errorf("%s was not restarted", n.Name)
		}
	}
	finish()
}

func TestRestartsWithWrongConfigurations(t *testing.T) {
	tier.Nightly(t)
	c := newRestartCluster(t)
	primary := primaryOf(t, c.Cluster)
	replicas := othersThan(c.Cluster, primary)
	limit := c.show(primary, "current_setting('max_connections')")
	refused := func(r api.Restart, want string) {
		t.Helper()
		pgtest.OK(t, harness.Poll(pgtest.Context(t), 200*time.Millisecond, func() error {
			if plan, err := c.op.PlanRestart(t.Context(), r); err == nil || !strings.Contains(err.Error(), want) {
				return fmt.Errorf("PlanRestart(%+v) = %v, %v; want a refusal with %q", r, plan, err, want) //nolint:errorlint // err may be nil
			}
			return nil
		}))
	}

	// A lower value by ALTER SYSTEM takes precedence over pgctl.conf.
	c.alter(replicas[:1], "max_connections = 20")
	c.await(c.begin(api.Restart{Node: replicas[0].Name}))
	c.want("max_connections", limit)

	// pg_file_settings shows a wrong value like one that waits for a restart.
	auto := filepath.Join(replicas[0].Dir, "postgresql.auto.conf")
	good := must.ReadFile(t, auto)
	for line, want := range map[string]string{"max_connections = 'many'": "invalid value", "max_connections = 2": "superuser_reserved_connections"} {
		pgtest.OK(t, pgctl.WriteFile(auto, string(good)+line+"\n"))
		refused(api.Restart{All: true}, want)
	}

	// Only a start opens sockets.
	pgtest.OK(t, pgctl.WriteFile(auto, string(good)+"unix_socket_group = 'no such group'\n"))
	o := c.until(c.begin(api.Restart{All: true, Limit: api.Duration(3 * time.Second)}), func(*failover.Restart) bool { return false })
	if o.Status != failover.RestartFailed || o.Steps[1].Status != failover.RestartPlanned {
		t.Errorf("the restart is %+v, want it failed at its first step", o)
	}
	t.Log(o.Reason)
	pgtest.OK(t, pgctl.WriteFile(auto, string(good)))
	awaitBulletin(t, c.Cluster, "the replica is back", companions.Healthy(3))

	// The primary alone gets a higher limit.
	c.alter([]*companions.Node{primary}, "max_connections = 150")
	refused(api.Restart{Pending: true}, "the primary would get max_connections = 150")
	c.await(c.begin(api.Restart{Node: primary.Name, Force: true}))
	for _, n := range replicas {
		harness.Await(t, n.Name+" to have the primary's limit", func() bool { return c.show(n, "current_setting('max_connections')") == "150" })
	}
	if c.show(primary, "current_setting('server_version_num')::int >= 140000") == "true" { // older replicas end by themselves
		ready, stopping := lastLogTime(t, replicas[0], "ready to accept read"), lastLogTime(t, replicas[1], "received fast shutdown request")
		if stopping.Before(ready) {
			t.Errorf("%s stopped at %v, but %s was back only at %v", replicas[1].Name, stopping, replicas[0].Name, ready)
		}
	}
}

// lastLogTime returns the time of the last line with text in the log of a node's PostgreSQL.
func lastLogTime(t *testing.T, n *companions.Node, text string) time.Time {
	t.Helper()
	log := must.ReadFile(t, n.Dir+".log")
	const layout = "2006-01-02 15:04:05.000"
	for _, line := range slices.Backward(strings.Split(string(log), "\n")) {
		if strings.Contains(line, text) {
			at, err := time.Parse(layout, line[:len(layout)])
			pgtest.OK(t, err)
			return at
		}
	}
	t.Fatalf("the log of %s has no line with %q", n.Name, text)
	return time.Time{}
}
