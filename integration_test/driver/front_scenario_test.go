package driver_test

import (
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The guarantees hold with the plain connection string, behind each kind of pooler and balancer.
func TestGuaranteesHoldBehindPgBouncer(t *testing.T) {
	tier.CI(t)
	checkFront(t, poolerForEachNode(fronts.PgBouncer{}))
}

func TestGuaranteesHoldBehindAnOldPgBouncer(t *testing.T) {
	tier.CI(t)
	checkFront(t, poolerForEachNode(fronts.PgBouncer{Old: true}))
}

func TestGuaranteesHoldBehindOtherFronts(t *testing.T) {
	tier.Nightly(t)
	for _, tt := range []struct {
		name  string
		start func(*testing.T, *frontCluster) front
	}{
		{"direct", noFront}, // shows that a failure of another row is caused by its front
		{"pgbouncer-old-session", poolerForEachNode(fronts.PgBouncer{Old: true, Session: true})},
		{"pgbouncer-new-unprepared", poolerForEachNode(fronts.PgBouncer{Unprepared: true})},
		{"pgbouncer-new-session", poolerForEachNode(fronts.PgBouncer{Session: true})},
		{"haproxy-two-ports", writeAndReadPorts},
		{"haproxy-one-port", onePortForAllNodes},
		{"pooler-before-balancer", poolersBeforePorts},
		{"records", nameWithRecords},
		{"revoked", revokedWALFunctions},
	} {
		t.Run(tt.name, func(t *testing.T) { checkFront(t, tt.start) })
	}
}

// checkFront runs the scenario with a new cluster behind a front.
func checkFront(t *testing.T, start func(*testing.T, *frontCluster) front) {
	t.Helper()
	c := newFrontCluster(t)
	f := start(t, c)
	runFrontScenario(t, f, func(t *testing.T) { c.switchOver(t, f) }, func(t *testing.T) { c.crash(t, f) })
}

// runFrontScenario checks all guarantees behind a front, first without faults and then with them.
func runFrontScenario(t *testing.T, f front, switchOver, crash func(*testing.T)) {
	t.Helper()
	db := f.open(t) // this handle lives through both faults
	t.Run("quiet", func(t *testing.T) { awaitReadsOnReplicas(t, db) })
	t.Run("pairs", func(t *testing.T) { checkPairs(t, db) })
	t.Run("statements", func(t *testing.T) { checkStatements(t, f) })
	t.Run("state", func(t *testing.T) { checkSessionState(t, f) })
	if t.Run("switchover", func(t *testing.T) { checkPairsThrough(t, db, switchOver) }) {
		t.Run("crash", func(t *testing.T) { checkPairsThrough(t, db, crash) })
	}
}

func noFront(_ *testing.T, c *frontCluster) front { return front{addrs: nodeAddrs(c.Nodes)} }

func poolerForEachNode(b fronts.PgBouncer) func(*testing.T, *frontCluster) front {
	return func(t *testing.T, c *frontCluster) front {
		return front{addrs: startPoolers(t, b, nodeAddrs(c.Nodes)), pooler: &b}
	}
}

// startPoolers starts a pooler for each target, and returns their addresses.
func startPoolers(t *testing.T, b fronts.PgBouncer, targets []string) []string {
	t.Helper()
	addrs := make([]string, len(targets))
	for i, target := range targets {
		addrs[i] = b.Start(t, target)
	}
	return addrs
}

// writeAndReadPorts keeps connections open when roles change. So after a promotion, the read port
// has connections to the primary.
func writeAndReadPorts(t *testing.T, c *frontCluster) front {
	return portsByRole(t, c, (*fronts.HAProxy).Route)
}

// poolersBeforePorts can change the server with each transaction. The balancer ends connections
// when roles change, since the driver cannot end those of the pooler.
func poolersBeforePorts(t *testing.T, c *frontCluster) front {
	f := portsByRole(t, c, (*fronts.HAProxy).RouteAndCut)
	f.pooler = &fronts.PgBouncer{}
	f.addrs = startPoolers(t, *f.pooler, f.addrs)
	return f
}

// portsByRole starts a balancer with a port for the primary and a port for the standbys.
func portsByRole(t *testing.T, c *frontCluster, route func(*fronts.HAProxy, testing.TB, string, ...string)) front {
	t.Helper()
	write, read, all := fronts.Addr(t), fronts.Addr(t), nodeAddrs(c.Nodes)
	h := fronts.StartHAProxy(t, fronts.Listener{Addr: write, Servers: all}, fronts.Listener{Addr: read, Servers: all})
	f := front{addrs: []string{write, read}, reroute: func(t *testing.T, primary string, replicas []string) {
		route(h, t, write, primary)
		route(h, t, read, replicas...)
	}}
	f.reroute(t, c.Primary().Addr(), nodeAddrs(c.standbys))
	return f
}

func onePortForAllNodes(t *testing.T, c *frontCluster) front {
	addr := fronts.Addr(t)
	h := fronts.StartHAProxy(t, fronts.Listener{Addr: addr, Servers: nodeAddrs(c.Nodes)})
	return front{addrs: []string{addr}, reroute: func(t *testing.T, primary string, replicas []string) {
		h.Route(t, addr, append(replicas, primary)...)
	}}
}

// nameWithRecords keeps the record of a server that is down.
func nameWithRecords(t *testing.T, c *frontCluster) front {
	return frontOfName(fronts.StartName(t, nodeAddrs(c.Nodes)...))
}

func frontOfName(name *fronts.Name) front {
	return front{addrs: []string{name.Addr}, options: []helios.ClusterOption{helios.WithLookupFunc(name.Lookup)}}
}

// revokeWALFunctions takes from ordinary users every function that tells a WAL position or a timeline.
const revokeWALFunctions = `DO $$ DECLARE f regprocedure; BEGIN
	FOR f IN SELECT oid FROM pg_proc WHERE proname ~ '^pg_(current_wal_|last_wal_|walfile_name|control_)'
		OR proname IN ('pg_last_xact_replay_timestamp', 'pg_stat_get_wal_receiver', 'pg_logical_emit_message')
	LOOP
		EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', f);
	END LOOP;
END $$`

func revokedWALFunctions(t *testing.T, c *frontCluster) front {
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, revokeWALFunctions))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	return noFront(t, c)
}
