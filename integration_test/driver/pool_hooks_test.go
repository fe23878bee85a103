package driver_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

type tenantKey struct{}

// The hooks set and remove a tenant, as programs with row-level security do.
func TestHooksGiveEachCallerItsTenant(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	ctx := pgtest.Context(t)
	errNoTenant := errors.New("no tenant")
	var prepared, released, closed atomic.Int64
	p, err := heliospgx.Open(c.DSN("pool_max_conns=2"),
		helios.WithPrepareConn(func(ctx context.Context, conn *pgx.Conn) (bool, error) {
			tenant, ok := ctx.Value(tenantKey{}).(string)
			if !ok {
				return true, errNoTenant
			}
			prepared.Add(1)
			_, err := conn.Exec(ctx, "SELECT set_config('app.tenant', $1, false)", tenant)
			return true, err
		}),
		helios.WithAfterRelease(func(conn *pgx.Conn) bool {
			_, err := conn.Exec(ctx, "RESET app.tenant")
			return released.Add(1) != 1 && err == nil
		}),
		helios.WithBeforeClose(func(*pgx.Conn) { closed.Add(1) }))
	pgtest.OK(t, err)
	defer p.Close()
	primary, err := p.PrimaryPool(ctx, nil)
	pgtest.OK(t, err)
	defer primary.Close()

	const tenantOf = "SELECT current_setting('app.tenant')"
	var callers sync.WaitGroup
	for i := range 8 {
		callers.Go(func() {
			tenant := fmt.Sprint(i)
			own := context.WithValue(ctx, tenantKey{}, tenant)
			pgxWant(t, own, p, tenant, tenantOf)
			pgxWant(t, helios.Replica(own), p, tenant, tenantOf)
			pgxWant(t, own, primary, tenant, tenantOf)
			err := errors.Join(
				p.AcquireFunc(own, func(conn *heliospgx.Conn) error { pgxWant(t, ctx, conn, tenant, tenantOf); return nil }),
				pgx.BeginFunc(own, p, func(tx pgx.Tx) error { pgxWant(t, ctx, tx, tenant, tenantOf); return nil }))
			var got string
			if err := errors.Join(err, p.DB().QueryRowContext(own, tenantOf).Scan(&got)); err != nil || got != tenant {
				t.Errorf("the *sql.DB has the tenant %q, %v; want %s", got, err, tenant)
			}
		})
	}
	callers.Wait()
	if _, err := p.Exec(ctx, tenantOf); !errors.Is(err, errNoTenant) {
		t.Errorf("Exec without a tenant = %v, want the error of the hook", err)
	}
	harness.Await(t, "a call of AfterRelease for each of PrepareConn", func() bool { return released.Load() >= prepared.Load() })
	harness.Await(t, "the end of the connection that AfterRelease has refused", func() bool { return closed.Load() > 0 })
}

// A library can make its own connection from the configuration of a pool, or of a connection.
func TestConfigurationsOfPoolsLeadToThePrimary(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	ctx := pgtest.Context(t)
	p, err := heliospgx.Open(c.DSNOf([]*pgtest.Node{c.Replicas()[0], c.Primary()}, "keepalives=1", "pool_max_conns=3", "pool_max_conn_lifetime=7m", "pool_ping_timeout=9s"))
	pgtest.OK(t, err)
	defer p.Close()
	primary, err := p.PrimaryPool(ctx, func(c *pgxpool.Config) { c.ConnConfig.RuntimeParams["search_path"] = "jobs" })
	pgtest.OK(t, err)
	defer primary.Close()
	pgxWant(t, ctx, primary, "jobs", "SHOW search_path")
	for _, got := range []*pgxpool.Config{p.Config(), primary.Config()} {
		if got.MaxConns != 3 || got.MaxConnLifetime != 7*time.Minute || got.PingTimeout != 9*time.Second {
			t.Errorf("Config() = %+v, want the values of the DSN", got)
		}
	}

	lent, err := p.Acquire(ctx)
	pgtest.OK(t, err)
	defer lent.Release()
	pooled, err := primary.Acquire(ctx)
	pgtest.OK(t, err)
	defer pooled.Release()
	parsed, err := pgx.ParseConfig(p.Config().ConnString())
	pgtest.OK(t, err)
	for _, config := range []*pgx.ConnConfig{parsed, p.Config().ConnConfig, primary.Config().ConnConfig, lent.Conn().Config(), pooled.Conn().Config()} {
		conn, err := pgx.ConnectConfig(ctx, config)
		pgtest.OK(t, err)
		for _, on := range []harness.PgxRunner{conn, lent, pooled} {
			pgxWant(t, ctx, on, false, "SELECT pg_is_in_recovery()")
		}
		pgtest.OK(t, conn.Close(ctx))
	}
}

// The program gets a new role from time to time, and the old one ends.
func TestConnectionsOfAnEndedRoleAreReplaced(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	admin := c.Primary().Conn(t)
	harness.PgxExec(t, ctx, admin, "CREATE ROLE app; CREATE SCHEMA s; CREATE TABLE t (a int); CREATE TABLE s.u (a int); CREATE TABLE secret (a int);"+
		"GRANT USAGE ON SCHEMA s TO app; GRANT ALL ON t, s.u TO app")
	var user atomic.Value
	issued := 0
	issue := func() {
		issued++
		name := fmt.Sprint("lease", issued)
		pgtest.OK(t, c.CreateUser(ctx, name, "IN ROLE app"))
		pgtest.OK(t, c.WaitCaughtUp(ctx))
		user.Store(name)
	}
	issue()
	db, err := helios.Open(c.DSNAs("lease1", "search_path=public,s", "pool_max_conns=2"), helios.WithBeforeConnect(func(_ context.Context, config *pgx.ConnConfig) error {
		config.User = user.Load().(string)
		return nil
	}))
	pgtest.OK(t, err)
	defer db.Close()
	p, err := heliospgx.FromDB(db)
	pgtest.OK(t, err)
	run := func(ctx context.Context, texts ...string) func() error {
		return func() error {
			if len(texts) == 1 {
				_, err := db.ExecContext(ctx, texts[0])
				return err
			}
			return helios.InTx(ctx, db, nil, func(ctx context.Context, tx *sql.Tx) (err error) {
				for i := 0; i < len(texts) && err == nil; i++ {
					_, err = tx.ExecContext(ctx, texts[i])
				}
				return err
			})
		}
	}
	const insert, drop = "INSERT INTO t VALUES (1)", "DROP ROLE %s"
	for _, tt := range []struct {
		name, end string
		use       func() error
		mayFail   bool // whether the driver cannot repeat the statement
	}{
		{"write", drop, run(ctx, insert), false},
		{"read", drop, run(helios.Replica(ctx), "SELECT * FROM t"), false},
		{"concurrent reads", drop, func() error {
			var reads errgroup.Group
			for range 200 {
				reads.Go(func() error { return db.QueryRowContext(ctx, "SELECT count(*) FROM t").Scan(new(int)) })
			}
			return reads.Wait()
		}, false},
		{"table in search_path", drop, run(ctx, "INSERT INTO u VALUES (1)"), false},
		{"current_user", drop, run(ctx, "SELECT current_user"), false},
		{"transaction", drop, run(ctx, insert, insert), false},
		{"expired role", "REVOKE app FROM %[1]s; ALTER ROLE %[1]s NOLOGIN", run(ctx, insert), false},
		{"second statement of a transaction", drop, run(ctx, "SELECT 1", insert), true},
		{"CopyFrom", drop, func() error { _, err := p.CopyFrom(ctx, pgx.Identifier{"t"}, []string{"a"}, oneRow()); return err }, true},
	} {
		p.Reset()
		pgtest.OK(t, tt.use())
		old := user.Load()
		issue()
		harness.PgxExec(t, ctx, admin, fmt.Sprintf(tt.end, old))
		pgtest.OK(t, c.WaitCaughtUp(ctx))
		if tt.mayFail {
			harness.Await(t, tt.name, func() bool { return tt.use() == nil })
		} else if err := tt.use(); err != nil {
			t.Errorf("%s: %v", tt.name, err)
		}
	}

	p.Reset()
	pid := harness.Value[int](t, helios.Primary(ctx), db, "SELECT pg_backend_pid()")
	if err := run(ctx, "INSERT INTO secret VALUES (1)")(); kind(err) != "42501" {
		t.Errorf("a write without the privilege returned %v, want 42501", err)
	}
	pgxWant(t, ctx, admin, 1, "SELECT count(*) FROM pg_stat_activity WHERE pid = $1", pid)
}
