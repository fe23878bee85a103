package companion_test

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// startDecoding starts a cluster with wal_level = logical. The replicas copy the setting, so only one server restarts.
func startDecoding(t testing.TB, o companions.Options) *companions.Cluster {
	t.Helper()
	nodes := o.Nodes
	o.Nodes = 1
	c := startCompanions(t, o)
	first := c.Nodes[0]
	execOn(t, first, "ALTER SYSTEM SET wal_level = logical")
	pgtest.OK(t, first.StopPostgres(pgtest.Context(t), pgctl.Fast)) // the companion starts it
	harness.Await(t, "wal_level = logical", func() bool { return valueOn(t, first, "SELECT current_setting('wal_level')") == "logical" })
	for len(c.Nodes) < nodes {
		_, err := c.Add(fmt.Sprint("n", len(c.Nodes)+1), false)
		pgtest.OK(t, err)
	}
	awaitBulletin(t, c, "all standbys stream", companions.Healthy(nodes))
	harness.Await(t, "writes, which semisync refuses while the primary is alone", func() bool {
		return valueOn(t, first, "SELECT current_setting('transaction_read_only')") == "off"
	})
	return c
}

// A logicalSubscriber is a server that subscribes to a table of the cluster.
type logicalSubscriber struct {
	t    testing.TB
	c    *companions.Cluster
	node *pgtest.Node
	rows int // number of rows inserted so far
}

func newSubscriber(t *testing.T, c *companions.Cluster) *logicalSubscriber {
	t.Helper()
	s := &logicalSubscriber{t: t, c: c, node: pgtest.New(t, pgtest.Options{}).Primary()}
	primary := primaryOf(t, c)
	execOn(t, primary, "CREATE TABLE events (id int PRIMARY KEY)")
	execOn(t, primary, "CREATE PUBLICATION events FOR TABLE events")
	var hosts, ports []string
	for _, n := range c.Nodes {
		host, port, err := net.SplitHostPort(n.Postgres)
		pgtest.OK(t, err)
		hosts, ports = append(hosts, host), append(ports, port)
	}
	for _, sql := range []string{
		"CREATE TABLE events (id int PRIMARY KEY)",
		fmt.Sprintf("CREATE SUBSCRIPTION events CONNECTION 'host=%s port=%s user=postgres dbname=postgres target_session_attrs=read-write' PUBLICATION events WITH (failover = true)",
			strings.Join(hosts, ","), strings.Join(ports, ",")),
	} {
		pgtest.OK(t, s.node.Exec(pgtest.Context(t), sql))
	}
	s.awaitCopies()
	return s
}

// insert adds a row on the primary, as soon as there is one.
func (s *logicalSubscriber) insert() {
	s.t.Helper()
	s.rows++
	sql := fmt.Sprintf("WITH w AS (INSERT INTO events VALUES (%d) ON CONFLICT DO NOTHING) SELECT 'done'", s.rows)
	harness.Await(s.t, "a primary to take a row", func() bool {
		return slices.ContainsFunc(s.c.Nodes, func(n *companions.Node) bool { return valueOn(s.t, n, sql) == "done" })
	})
}

// awaitCopies waits until each standby has a usable copy of the slot. It writes rows meanwhile,
// because PostgreSQL completes a new copy only when the primary's slot moves on.
func (s *logicalSubscriber) awaitCopies() {
	s.t.Helper()
	primary := primaryOf(s.t, s.c)
	for _, n := range othersThan(s.c, primary) {
		harness.Await(s.t, n.Name+" to have a copy of the slot", func() bool {
			s.insert()
			return valueOn(s.t, n, "SELECT count(*)::text FROM pg_replication_slots WHERE slot_name = 'events' AND synced AND NOT temporary AND invalidation_reason IS NULL") == "1"
		})
	}
}

// continues() checks that the subscriber receives new rows and has all rows.
func (s *logicalSubscriber) continues(when string) {
	s.t.Helper()
	for range 10 {
		s.insert()
	}
	harness.Await(s.t, fmt.Sprintf("the subscriber to have all %d rows %s", s.rows, when), func() bool {
		return harness.ValueOf[int](s.t, pgtest.Context(s.t), s.node, "SELECT count(*)::int FROM events") == s.rows
	})
}

// The old primary keeps its slot as a copy. The copy of a new node is not usable while the subscriber is stopped.
func TestASwitchoverBackKeepsAFailoverSlot(t *testing.T) {
	tier.Nightly(t)
	if harness.Major < 17 {
		t.Skip("needs PostgreSQL 17")
	}
	c := startDecoding(t, companions.Options{Nodes: 2})
	s := newSubscriber(t, c)
	first, second := primaryOf(t, c), standbyOf(t, c)
	pgtest.OK(t, s.node.Exec(pgtest.Context(t), "ALTER SUBSCRIPTION events DISABLE"))
	harness.Await(t, "the subscriber to stop", func() bool {
		return !queryOn[bool](t, first, "SELECT active FROM pg_replication_slots WHERE slot_name = 'events'")
	})
	s.insert()
	awaitSwitchover(t, c, second)
	awaitBulletin(t, c, "the old primary follows", companions.Healthy(2))
	awaitSwitchover(t, c, first)
	s.insert()
	third, err := c.Add("n3", false)
	pgtest.OK(t, err)
	awaitBulletin(t, c, "the new node follows", companions.Healthy(3))
	refusesSwitchover(t, c, third.Name, "would lose the replication slots events")
	awaitFinding(t, c, "slot_not_copied", third, "events")
	plan, err := operator(t, c.Nodes...).PlanSwitchover(pgtest.Context(t), third.Name)
	if err != nil || !strings.Contains(fmt.Sprint(plan), "wait for copies of the replication slots events") {
		t.Errorf("the dry run = %v, %v; want it to name the slot", plan, err)
	}
	pgtest.OK(t, s.node.Exec(pgtest.Context(t), "ALTER SUBSCRIPTION events ENABLE"))
	s.awaitCopies()
	s.continues("after the switchover back")
}
