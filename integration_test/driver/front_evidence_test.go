package driver_test

import (
	"database/sql"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// As with leastconn after another server has returned, the balancer gives the replica no new connection.
func TestAReplicaThatABalancerPassesOverKeepsItsTransaction(t *testing.T) {
	tier.CI(t)
	const where = "SELECT '127.0.0.1:' || inet_server_port() FROM quiet"
	c := newFrontCluster(t)
	f := writeAndReadPorts(t, c)
	passed, preferred := c.standbys[0], c.standbys[1]
	f.reroute(t, c.Primary().Addr(), []string{passed.Addr()})
	ctx := helios.WithConsistency(pgtest.Context(t), helios.Eventual)
	db := f.open(t, frequentProbes, "probe_timeout=1m")
	var tx *sql.Tx
	harness.Await(t, "a transaction on the replica", func() bool {
		tx = beginTx(t, ctx, db, &sql.TxOptions{ReadOnly: true})
		return harness.Value[string](t, ctx, tx, where) == passed.Addr() || tx.Rollback() != nil
	})

	f.reroute(t, c.Primary().Addr(), []string{preferred.Addr()})
	cluster := harness.ClusterOf(t, db)
	harness.Await(t, "reads to avoid the replica", func() bool {
		readsByServer(t, db)
		n := cluster.Status().Nodes[1]
		if n.State != "up" || n.Server != passed.Addr() {
			t.Fatalf("the node of %s is %s, and %s: %s", passed.Addr(), n.Server, n.State, n.Reason)
		}
		return strings.Contains(n.Reason, "another server")
	})
	if got := harness.Value[string](t, ctx, tx, where); got != passed.Addr() {
		t.Errorf("the transaction has moved to %s", got)
	}
	pgtest.OK(t, tx.Commit())

	pgtest.OK(t, passed.Exec(ctx, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '"+fronts.User+"' AND application_name <> 'helios probe'"))
	harness.Await(t, "the replica to leave without its connections", func() bool {
		return readsByServer(t, db)[preferred.Addr()] > 0 && len(cluster.Status().Nodes) == 2
	})
}

// A connection to a pooler outlives its server, and a new one gets the parameters of an old login. Only statements start probes here.
func TestAnUnconfirmedPrimaryAnswersNoReadBehindPgBouncer(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{})
	skipWithTLS(t, c)
	ctx, server := helios.Primary(pgtest.Context(t)), c.Primary()
	var dbs []*sql.DB
	for _, b := range []fronts.PgBouncer{{}, {Old: true}, {Old: true, Session: true}} {
		dbs = append(dbs, openPooler(t, b.Start(t, server.Addr()), "probe_interval=1h&failover_wait=200ms&probe_timeout=1m"))
		harness.Await(t, "a first read", func() bool { return dbs[len(dbs)-1].PingContext(ctx) == nil })
	}
	admin := server.Conn(t)
	for _, text := range []string{"SET helios.unconfirmed = on", "ALTER SYSTEM SET helios.unconfirmed = on", "ALTER SYSTEM SET default_transaction_read_only = on"} {
		_, err := admin.Exec(ctx, text)
		pgtest.OK(t, err)
	}
	pgtest.OK(t, c.Stop(ctx, server, pgctl.Fast))
	pgtest.OK(t, c.Start(ctx, server))

	for i, db := range dbs {
		harness.Await(t, "the reason in the status of handle "+strconv.Itoa(i), func() bool {
			told := slices.ContainsFunc(harness.ClusterOf(t, db).Status().Nodes, func(n helios.NodeStatus) bool { return strings.Contains(n.Reason, "start the standbys") })
			for _, text := range []string{"SELECT 1", "SELECT 1; SELECT 2"} {
				if err := db.QueryRowContext(ctx, text).Scan(new(int)); !errors.Is(err, helios.ErrNoPrimary) {
					t.Fatalf("handle %d: %s = %v, want ErrNoPrimary", i, text, err)
				}
			}
			return told
		})
	}
}

// PgBouncer 1.18 does not tell its mode, and a reload can change it.
func TestTheModeOfAnOldPgBouncerIsFoundOut(t *testing.T) {
	tier.CI(t)
	const lock = "SELECT pg_advisory_lock(1)"
	c := pgtest.New(t, pgtest.Options{Shared: true})
	skipWithTLS(t, c)
	pooler := fronts.PgBouncer{Old: true, Session: true}.Start(t, c.Primary().Addr())
	ctx, db := pgtest.Context(t), openPooler(t, pooler, frequentProbes+"&probe_timeout=1m")
	conn, err := db.Conn(ctx)
	pgtest.OK(t, err)
	harness.Exec(t, ctx, conn, lock)
	if !harness.Value[bool](t, ctx, conn, "SELECT pg_advisory_unlock(1)") {
		t.Error("the connection does not have its lock")
	}
	pgtest.OK(t, conn.Close())

	fronts.Command(t, pooler, "SET pool_mode = 'transaction'")
	harness.Await(t, "the new mode", func() bool { return harness.ClusterOf(t, db).Status().Nodes[0].PoolerMode == "unknown" })
	_, err = db.ExecContext(ctx, lock)
	wantPoolerError(t, err)
	for _, turns := range []string{"0", "1"} {
		fronts.Command(t, pooler, "SET server_round_robin = "+turns)
		_, err = openPooler(t, pooler, "probe_timeout=1m").ExecContext(ctx, lock)
		wantPoolerError(t, err)
	}
}
