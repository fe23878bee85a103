package pq_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/heliospq"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// backends returns the number of sessions of the user app on the primary.
func backends(t *testing.T, ctx context.Context, c *pgtest.Cluster) int {
	t.Helper()
	return harness.ValueOf[int](t, ctx, c.Primary(), "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'")
}

// burst uses n connections to the primary at the same time.
func burst(t *testing.T, ctx context.Context, db *sql.DB, n int) {
	t.Helper()
	for range n {
		tx, err := db.BeginTx(ctx, nil)
		pgtest.OK(t, err)
		defer tx.Rollback()
		harness.Exec(t, ctx, tx, "SELECT 1")
	}
}

// A connectorFunc is a connector of the application.
type connectorFunc func(context.Context) (driver.Conn, error)

func (f connectorFunc) Connect(ctx context.Context) (driver.Conn, error) { return f(ctx) }
func (connectorFunc) Driver() driver.Driver                              { return heliospq.Driver{} }

func TestPQGivesIdleConnectionsBack(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	pgtest.OK(t, c.CreateUser(ctx, "app", ""))
	dsn := forPQ(c.DSNAs("app"))
	const own = 2 // for probes and the catalog
	for name, tt := range map[string]struct {
		db   *sql.DB
		idle int
	}{
		"by name":     {openAs(t, "helios-pq", dsn), 2 + own},
		"Driver.Open": {sql.OpenDB(connectorFunc(func(context.Context) (driver.Conn, error) { return heliospq.Driver{}.Open(dsn) })), 2 + own},
		"a connector for each connection": {sql.OpenDB(connectorFunc(func(ctx context.Context) (driver.Conn, error) {
			connector, err := heliospq.NewConnector(dsn)
			if err != nil {
				return nil, err
			}
			return connector.Connect(ctx)
		})), 2 * (1 + own)},
	} {
		burst(t, ctx, tt.db, 8)
		harness.Await(t, name+": the end of surplus connections", func() bool {
			runtime.GC()
			return backends(t, ctx, c) <= tt.idle
		})
		tt.db.SetMaxIdleConns(0)
		harness.Await(t, name+": the end of the connections for statements", func() bool {
			runtime.GC()
			return backends(t, ctx, c) <= own
		})
		burst(t, ctx, tt.db, 1)
		pgtest.OK(t, tt.db.Close())
	}
	harness.Await(t, "the end of all connections", func() bool {
		runtime.GC()
		return backends(t, ctx, c) == 0
	})
}

func TestARenewedPasswordFileIsReadUnderEveryDriverName(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{TLS: true})
	pgtest.OK(t, c.CreateUser(ctx, "app", ""))
	file := filepath.Join(t.TempDir(), "pgpass")
	renew := func(password string) {
		pgtest.OK(t, c.Primary().Exec(ctx, "ALTER ROLE app PASSWORD '"+password+"'"))
		pgtest.OK(t, os.WriteFile(file, []byte("*:*:*:app:"+password+"\n"), 0o600))
		pgtest.OK(t, c.Primary().Exec(ctx, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'"))
	}
	u, err := url.Parse(c.Primary().DSN("passfile=" + file))
	pgtest.OK(t, err)
	u.User = url.User("app")
	for _, driverName := range []string{"helios-pq", "helios"} {
		renew("first")
		db := openAs(t, driverName, u.String())
		pgtest.OK(t, db.PingContext(ctx))
		pid := harness.Value[int](t, ctx, db, "SELECT pg_backend_pid()")
		renew("second")
		harness.Await(t, "a new connection of "+driverName, func() bool {
			var now int
			return db.QueryRowContext(ctx, "SELECT pg_backend_pid()").Scan(&now) == nil && now != pid
		})
	}

	pool, err := heliospgx.Open(u.String())
	pgtest.OK(t, err)
	defer pool.Close()
	direct, err := pool.PrimaryPool(ctx, nil)
	pgtest.OK(t, err)
	defer direct.Close()
	pgtest.OK(t, direct.Ping(ctx))
	renew("third")
	direct.Reset()
	harness.Await(t, "a new connection of PrimaryPool", func() bool { return direct.Ping(ctx) == nil })
	conn, err := pgx.ConnectConfig(ctx, pool.Config().ConnConfig)
	pgtest.OK(t, err)
	pgtest.OK(t, conn.Close(ctx))
}

func TestPQReadsWhereNoNodeTakesWrites(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 2}), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE counter AS SELECT 0 AS n"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	standbys := openAs(t, "helios-pq", c.DSNOf(c.Replicas()))
	pgtest.OK(t, standbys.PingContext(ctx))
	wantCounter(t, ctx, standbys, 0)

	pgtest.OK(t, c.Primary().Exec(ctx, "ALTER SYSTEM SET default_transaction_read_only = on"))
	pgtest.OK(t, c.Primary().Exec(ctx, "SELECT pg_reload_conf()"))
	pgtest.OK(t, c.Primary().Await(ctx, "SELECT current_setting('default_transaction_read_only') = 'on'"))
	wantCounter(t, ctx, openAs(t, "helios-pq", c.DSN()), 0)
}

func TestPQBeginWritesInAReadOnlyDatabase(t *testing.T) {
	tier.CI(t)
	c := newComparison(t)
	for _, database := range []string{"reference", "compared"} {
		pgtest.OK(t, c.Primary().Exec(pgtest.Context(t), "ALTER ROLE CURRENT_USER IN DATABASE "+database+" SET default_transaction_read_only = on"))
	}
	c.pair(t, "helios-pq").same(t, beginTx, exec("INSERT INTO items (id) VALUES (1)"), commit, allItems)
}

func TestPQGlobalReadsDoNotWaitBehindBlockedWrites(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	db := openAs(t, "helios-pq", c.DSN("pool_max_conns=2", "replica_fallback=error"))
	awaitReplica(t, db)
	blocker := c.Primary().Conn(t)
	harness.PgxExec(t, ctx, blocker, "BEGIN; UPDATE counter SET n = 0")
	var writers errgroup.Group
	for range 4 {
		writers.Go(func() error {
			_, err := db.ExecContext(ctx, "UPDATE counter SET n = 0")
			return err
		})
	}
	pgtest.OK(t, c.Primary().Await(ctx, "SELECT count(*) = 2 FROM pg_stat_activity WHERE wait_event_type = 'Lock'"))
	wantCounter(t, ctx, db, 0)
	harness.PgxExec(t, ctx, blocker, "ROLLBACK")
	pgtest.OK(t, writers.Wait())
}

// The WAL writer flushes whole pages, so the flush position is inside a record of the open transaction.
func TestPQAnOpenTransactionDoesNotTurnTheReplicasOff(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{Settings: map[string]string{"autovacuum": "off", "bgwriter_delay": "10s", "wal_writer_flush_after": "0"}})
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE wide (t text)"))
	pgtest.OK(t, c.CreateUser(ctx, "payments", ""))
	pgtest.OK(t, c.Primary().Exec(ctx, "ALTER ROLE payments SET synchronous_commit = remote_apply"))
	db := openAs(t, "helios-pq", c.DSN("replica_fallback=error", "failover_wait=5s"))
	awaitReplica(t, db)
	open := c.Primary().Conn(t)
	harness.PgxExec(t, ctx, open, "BEGIN")
	harness.Await(t, "a flush position at the end of a page", func() bool {
		harness.PgxExec(t, ctx, open, "INSERT INTO wide SELECT repeat('x', 1000) FROM generate_series(1, 10)")
		return harness.ValueOf[bool](t, ctx, c.Primary(), "SELECT (pg_current_wal_flush_lsn() - '0/0') % 8192 = 0")
	})
	wantCounter(t, ctx, db, 0)
}

func TestPQGlobalReadsSeeTheRowsOfASubscription(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{Settings: map[string]string{"wal_writer_delay": "10s"}})
	db := openAs(t, "helios-pq", c.DSN())
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE SUBSCRIPTION s CONNECTION 'host=/nonexistent' PUBLICATION p WITH (connect = false)"))
	pgtest.OK(t, c.Primary().Exec(ctx, "ALTER SUBSCRIPTION s ENABLE"))
	awaitReplica(t, db)
	worker := c.Primary().Conn(t) // commits as the worker of the subscription does
	harness.PgxExec(t, ctx, worker, "SET synchronous_commit = off")
	for n := 1; n <= 5; n++ {
		harness.PgxExec(t, ctx, worker, "UPDATE counter SET n = $1", n)
		wantCounter(t, ctx, db, n)
	}
}

func TestPQCodeThatLeavesNoSettingDoesNotEndReadsOnReplicas(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE FUNCTION dynamic() RETURNS void LANGUAGE plpgsql AS $$BEGIN EXECUTE 'UPDATE counter SET n = 0'; END$$"))
	db := openAs(t, "helios-pq", c.DSN())
	db.SetMaxOpenConns(1)
	for _, text := range []string{"SELECT dynamic()", "SELECT set_config('app.tenant', 'a', true)"} {
		harness.Exec(t, ctx, db, text)
		awaitReplica(t, db)
	}
	harness.Exec(t, ctx, db, "CREATE FUNCTION enter(name text) RETURNS void LANGUAGE plpgsql AS $$BEGIN EXECUTE format('SET %s = 1', name); END$$")
	harness.Exec(t, ctx, db, "SELECT enter($1)", "app.user_id")
	if got := harness.Value[string](t, ctx, db, "SELECT current_setting('app.user_id')"); got != "1" {
		t.Errorf("the setting is %q", got)
	}
}

func TestOneURLServesHeliosAndAMigrationTool(t *testing.T) {
	tier.CI(t)
	c, ctx := newCluster(t, pgtest.Options{})
	for _, keys := range []string{
		"helios.target_session_attrs=any&helios.pool_max_conns=3",
		"options=-c%20helios.target_session_attrs%3Dany%20-c%20helios.pool_max_conns%3D3",
	} {
		dsn := c.DSNOf([]*pgtest.Node{c.Nodes[1], c.Nodes[0]}, "target_session_attrs=read-write") + "&" + keys
		dsn = strings.Replace(dsn, "helios://", "postgres://", 1)
		tool, err := pgx.Connect(ctx, dsn)
		pgtest.OK(t, err)
		harness.PgxExec(t, ctx, tool, "UPDATE counter SET n = 0")
		pgtest.OK(t, tool.Close(ctx))
		for _, driverName := range []string{"helios", "helios-pq"} {
			db := openAs(t, driverName, dsn)
			awaitReplica(t, db)
			if got := fmt.Sprint(harness.ClusterOf(t, db).Status().Nodes[0].Conns.Max); got != "3" {
				t.Errorf("%s with %s: pool_max_conns is %s", driverName, keys, got)
			}
		}
	}
}
