package driver_test

import (
	"context"
	"database/sql"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/fronts"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// behindPgBouncer returns a server with the given schema, and the address of a pooler in front of it.
func behindPgBouncer(t *testing.T, schema string) (c *pgtest.Cluster, pooler string) {
	t.Helper()
	c = pgtest.New(t, pgtest.Options{})
	skipWithTLS(t, c)
	pgtest.OK(t, c.Primary().Exec(pgtest.Context(t), schema))
	return c, fronts.PgBouncer{}.Start(t, c.Primary().Addr())
}

func openPooler(t *testing.T, addr, params string, options ...helios.ClusterOption) *sql.DB {
	t.Helper()
	db, err := helios.Open("helios://postgres@"+addr+"/postgres?sslmode=disable&"+params, options...)
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, db.Close()) })
	return db
}

// Each program has its own order of texts, so a name that is only a number would mean different texts.
func TestNoOtherStatementIsExecutedWhenPgBouncerStopsTrackingNames(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	skipWithTLS(t, c)
	pgtest.OK(t, c.Primary().Exec(pgtest.Context(t), "CREATE TABLE t AS SELECT 1"))
	for _, tt := range []struct {
		name, params string
		before       fronts.PgBouncer
	}{
		{"transaction mode", "", fronts.PgBouncer{}},
		{"session mode", "", fronts.PgBouncer{Session: true}},
		{"session mode, unnamed statements", "&default_query_exec_mode=describe_exec", fronts.PgBouncer{Session: true}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			const programs, texts = 4, 5
			ctx, pooler := pgtest.Context(t), tt.before.StartPooler(t, c.Primary().Addr())
			var dbs []*sql.DB
			for range programs {
				dbs = append(dbs, openPooler(t, pooler.Addr, "pool_max_conns=1"+tt.params))
				harness.Value[int](t, ctx, dbs[len(dbs)-1], "SELECT 0 FROM t")
			}
			pooler.Reload(t, fronts.PgBouncer{Unprepared: true})

			failures := 0
			for round := range 10 * texts {
				for i, db := range dbs {
					var got int
					n := (i + round) % texts
					switch err := db.QueryRowContext(ctx, fmt.Sprintf("SELECT $1::int + %d FROM t", n), 100).Scan(&got); {
					case err != nil:
						failures++
					case got != 100+n:
						t.Fatalf("100 + %d = %d", n, got)
					}
				}
			}
			if failures > programs {
				t.Errorf("%d calls failed, want at most one for each of the %d connections", failures, programs)
			}
		})
	}
}

// PgBouncer keeps a statement in its sessions when a client closes it, and parses it again in new sessions.
func TestArgumentsGetTheNewTypeOfTheirColumnBehindPgBouncer(t *testing.T) {
	tier.CI(t)
	const write = "UPDATE p SET v = $1 WHERE id = $2"
	for _, tt := range []struct {
		newType    string
		value      int64
		reconnects bool
	}{{"bigint", 3_000_000_000, false}, {"real", 2, true}} { // real has the size of int
		t.Run(tt.newType, func(t *testing.T) {
			c, pooler := behindPgBouncer(t, "CREATE TABLE p AS SELECT 1 AS id, 1 AS v")
			ctx, db := pgtest.Context(t), openPooler(t, pooler, "pool_max_conns=1")
			for range 10 { // in all sessions of the pooler
				harness.Exec(t, ctx, db, write, 1, 1)
			}
			pgtest.OK(t, c.Primary().Exec(ctx, "ALTER TABLE p ALTER v TYPE "+tt.newType))
			if tt.reconnects {
				fronts.Command(t, pooler, "RECONNECT")
			}
			if _, err := db.ExecContext(ctx, write, tt.value, 1); err != nil {
				harness.Exec(t, ctx, db, write, tt.value, 1)
			}
			if got := harness.Value[float64](t, ctx, db, "SELECT v FROM p"); got != float64(tt.value) {
				t.Errorf("the column has %v, want %d", got, tt.value)
			}
		})
	}
}

func TestValuesHaveTheNewTypeOfTheirColumnBehindPgBouncer(t *testing.T) {
	tier.CI(t)
	const read = "SELECT price FROM p WHERE id = $1"
	for _, reconnects := range []bool{true, false} {
		t.Run(fmt.Sprint("reconnects=", reconnects), func(t *testing.T) {
			c, pooler := behindPgBouncer(t, "CREATE TABLE p AS SELECT 1 AS id, 100 AS price")
			ctx, db := pgtest.Context(t), openPooler(t, pooler, "pool_max_conns=1")
			for range 10 { // in all sessions of the pooler
				harness.Value[float64](t, ctx, db, read, 1)
			}
			pgtest.OK(t, c.Primary().Exec(ctx, "ALTER TABLE p ALTER price TYPE real"))
			if reconnects {
				fronts.Command(t, pooler, "RECONNECT")
			}
			for call := range 10 {
				var price float64
				err := db.QueryRowContext(ctx, read, 1).Scan(&price)
				if (err != nil && call > 0) || (err == nil && price != 100) {
					t.Fatalf("call %d: the price is %v, %v, want 100", call, price, err)
				}
			}
		})
	}
}

// With resolve=all, the driver knows that it has not sent the COMMIT, whatever the pooler says.
func TestAWriteRunsAgainWhenItsServerCrashesBehindPgBouncer(t *testing.T) {
	tier.CI(t)
	c, pooler := behindPgBouncer(t, "CREATE TABLE t (id int); CREATE TABLE first AS SELECT pg_postmaster_start_time() AS start")
	ctx, db := pgtest.Context(t), openPooler(t, pooler, "resolve=all&failover_wait=1m")
	var write errgroup.Group
	write.Go(func() error {
		_, err := db.ExecContext(ctx, "INSERT INTO t SELECT 1 FROM first, pg_sleep(CASE start WHEN pg_postmaster_start_time() THEN 600 ELSE 0 END)")
		return err
	})
	pgtest.OK(t, c.Primary().Await(ctx, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep')"))
	server := c.Primary()
	pgtest.OK(t, c.Kill(server))
	pgtest.OK(t, c.Start(ctx, server))
	pgtest.OK(t, write.Wait())
	if n := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t"); n != 1 {
		t.Errorf("the table has %d rows, want 1", n)
	}
}

// A probe waits in the queue of the pooler like any client.
func TestWritesSurviveABusyPgBouncer(t *testing.T) {
	tier.CI(t)
	const lock = "SELECT pg_advisory_xact_lock(1)"
	for _, tt := range []struct{ name, begin, end string }{{"full", "SET default_pool_size = 1", ""}, {"paused", "PAUSE", "RESUME"}} {
		t.Run(tt.name, func(t *testing.T) {
			c, pooler := behindPgBouncer(t, "CREATE TABLE t (id int)")
			var dials atomic.Int64
			ctx, db := pgtest.Context(t), openPooler(t, pooler, "probe_interval=50ms&probe_timeout=500ms&failover_wait=1m",
				helios.WithDialFunc(func(ctx context.Context, network, addr string) (net.Conn, error) {
					dials.Add(1)
					return new(net.Dialer).DialContext(ctx, network, addr)
				}))
			harness.Exec(t, ctx, db, "INSERT INTO t VALUES (0)")
			fronts.Command(t, pooler, "SET min_pool_size = 0")
			fronts.Command(t, pooler, "RECONNECT")
			fronts.Command(t, pooler, tt.begin)

			holder := beginTx(t, ctx, harness.OpenDSN(t, c.DSN()), nil)
			harness.Exec(t, ctx, holder, lock)
			var writes errgroup.Group
			for range 2 {
				writes.Go(func() error {
					_, err := db.ExecContext(ctx, "INSERT INTO t SELECT 1 FROM ("+lock+") waiting")
					return err
				})
			}
			harness.Await(t, "the probes to fail", func() bool { return harness.ClusterOf(t, db).Status().Nodes[0].State == "down" })
			before := dials.Load()
			harness.Await(t, "ten more probes", func() bool { return dials.Load() >= before+10 })

			pgtest.OK(t, holder.Commit())
			if tt.end != "" {
				fronts.Command(t, pooler, tt.end)
			}
			pgtest.OK(t, writes.Wait())
			if n := harness.Value[int](t, ctx, db, "SELECT sum(id) FROM t"); n != 2 {
				t.Errorf("%d writes were committed, want 2", n)
			}
		})
	}
}

func TestAReadIsNotRepeatedAfterTheTimeLimitOfPgBouncer(t *testing.T) {
	tier.CI(t)
	c, pooler := behindPgBouncer(t, "")
	ctx, db := pgtest.Context(t), openPooler(t, pooler, "")
	harness.Value[int](t, ctx, db, "SELECT 1")
	fronts.Command(t, pooler, "SET query_timeout = 2")
	if err := db.QueryRowContext(ctx, "SELECT 1 FROM pg_sleep(600)").Scan(new(int)); err == nil || !strings.Contains(err.Error(), "query timeout") {
		t.Fatalf("got %v, want the error of the pooler", err)
	}
	if n := harness.ValueOf[int](t, ctx, c.Primary(), "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"); n > 1 {
		t.Errorf("%d copies of the read are running", n)
	}
}

// With client_min_messages=error, the driver sends a statement of its own after each commit.
func TestACommittedWriteSucceedsWhenPgBouncerStopsTrackingNames(t *testing.T) {
	tier.CI(t)
	c, pooler := behindPgBouncer(t, "CREATE TABLE t (id int); ALTER ROLE postgres SET client_min_messages = error")
	ctx, db := pgtest.Context(t), openPooler(t, pooler, "pool_max_conns=1&default_query_exec_mode=exec")
	harness.Exec(t, ctx, db, "INSERT INTO t VALUES (1)")
	conn, err := db.Conn(ctx)
	pgtest.OK(t, err)
	defer conn.Close()
	harness.Exec(t, ctx, conn, "BEGIN")
	harness.Exec(t, ctx, conn, "INSERT INTO t VALUES (2)")
	fronts.Command(t, pooler, "SET max_prepared_statements = 0")
	harness.Exec(t, ctx, conn, "COMMIT")
	if sum := harness.ValueOf[int](t, ctx, c.Primary(), "SELECT sum(id) FROM t"); sum != 3 {
		t.Errorf("the sum of the rows is %d, want 3", sum)
	}
}
