package driver_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
)

// A front is what a program knows about the way to a cluster.
type front struct {
	addrs   []string // the hosts of the connection string
	options []helios.ClusterOption
	pooler  *fronts.PgBouncer // nil if there is none

	// reroute does the work of a balancer's health checks after the roles have changed. It is nil
	// if the front does not depend on roles.
	reroute func(t *testing.T, primary string, replicas []string)
}

// dsn returns the plain connection string of an ordinary user. Each parameter is a key=value pair.
func (f front) dsn(params ...string) string {
	query := strings.Join(append([]string{"sslmode=disable"}, params...), "&")
	return fmt.Sprintf("helios://%s@%s/postgres?%s", fronts.User, strings.Join(f.addrs, ","), query)
}

// open returns a handle whose primary has answered.
func (f front) open(t *testing.T, params ...string) *sql.DB {
	t.Helper()
	db, err := helios.Open(f.dsn(params...), f.options...)
	pgtest.OK(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			harness.ListNodes(t, harness.ClusterOf(t, db))
		}
		pgtest.OK(t, db.Close())
	})
	pgtest.OK(t, db.PingContext(pgtest.Context(t)))
	return db
}

// frontClients is the number of concurrent clients. Each has a table in frontSchema.
const frontClients = 8

// frontSchema creates the users and tables of the scenario. The table pairs has no unique key, so
// that a doubled write succeeds and is found.
const frontSchema = `
CREATE ROLE other;
CREATE USER ` + fronts.User + ` IN ROLE other;
GRANT ALL ON SCHEMA public TO PUBLIC;
SET LOCAL ROLE ` + fronts.User + `;
CREATE TABLE quiet AS SELECT 1 AS id, 0 AS port;
CREATE TABLE pairs (run bigint, id bigint, port int DEFAULT inet_server_port());
CREATE INDEX ON pairs (run, id);
DO $$ BEGIN FOR i IN 0..7 LOOP
	EXECUTE format('CREATE TABLE own%s (client int, n int); GRANT ALL ON own%1$s TO other', i);
END LOOP; END $$`

// frontLag is the delay with which the slow standby replays commits.
const frontLag = 200 * time.Millisecond

// A frontCluster is a primary with a fast and a slow standby. A commit waits until one standby has
// received it, so a failover loses no acknowledged write, and every missing row is a fault.
type frontCluster struct {
	*pgtest.Cluster
	standbys []*pgtest.Node // those that run; the last one is slow
}

func newFrontCluster(t *testing.T) *frontCluster {
	t.Helper()
	c := &frontCluster{Cluster: pgtest.New(t, pgtest.Options{
		Replicas: 2, Settings: map[string]string{"synchronous_standby_names": "ANY 1 (n1, n2, n3)"},
	})}
	skipWithTLS(t, c.Cluster)
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, frontSchema))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	c.standbys = c.Replicas()
	pgtest.OK(t, c.Lag(ctx, c.standbys[1], frontLag))
	return c
}

func skipWithTLS(t *testing.T, c *pgtest.Cluster) {
	t.Helper()
	if c.TLS() != nil {
		t.Skip("the fronts do not use TLS")
	}
}

// switchOver stops the primary, promotes a standby, and makes the old primary the slow standby.
func (c *frontCluster) switchOver(t *testing.T, f front) {
	t.Helper()
	ctx, old := pgtest.Context(t), c.Primary()
	pgtest.OK(t, c.Stop(ctx, old, pgctl.Fast))
	c.promote(t, ctx, f)
	pgtest.OK(t, c.Rejoin(ctx, old))
	c.standbys = append(c.standbys, old)
	c.arrange(t, ctx, f)
}

// crash kills the primary and promotes a standby. The old primary stays down.
func (c *frontCluster) crash(t *testing.T, f front) {
	t.Helper()
	pgtest.OK(t, c.Kill(c.Primary()))
	c.promote(t, pgtest.Context(t), f)
}

// promote replaces a primary that has ended by the standby with the most WAL.
func (c *frontCluster) promote(t *testing.T, ctx context.Context, f front) {
	t.Helper()
	var ends [2]uint64
	for i, n := range c.standbys {
		pgtest.OK(t, n.Await(ctx, "SELECT NOT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming')"))
		lsn, err := n.LSN(ctx)
		pgtest.OK(t, err)
		ends[i] = uint64(lsn)
	}
	next, other := c.standbys[0], c.standbys[1]
	if ends[1] > ends[0] {
		next, other = other, next
	}
	pgtest.OK(t, c.Promote(ctx, next))
	pgtest.OK(t, c.FollowOne(ctx, other, next))
	c.standbys = []*pgtest.Node{other}
	c.arrange(t, ctx, f)
}

// arrange makes only the last standby slow, and tells the front the roles.
func (c *frontCluster) arrange(t *testing.T, ctx context.Context, f front) {
	t.Helper()
	last := len(c.standbys) - 1
	for _, n := range c.standbys[:last] {
		pgtest.OK(t, c.Lag(ctx, n, 0))
	}
	pgtest.OK(t, c.Lag(ctx, c.standbys[last], frontLag))
	if f.reroute != nil {
		f.reroute(t, c.Primary().Addr(), nodeAddrs(c.standbys))
	}
	pgtest.OK(t, c.WaitStreaming(ctx, c.standbys...))
}

func nodeAddrs(nodes []*pgtest.Node) []string {
	addrs := make([]string, len(nodes))
	for i, n := range nodes {
		addrs[i] = n.Addr()
	}
	return addrs
}
