package driver_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestAPoolTakesTheConfigurationOfPgxpool(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1, TLS: true}), pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t ()"))
	config, err := pgxpool.ParseConfig(strings.Replace(c.DSN("consistency=global", "pool_max_conns=3"), "helios://", "postgres://", 1))
	pgtest.OK(t, err)
	var connects atomic.Int32
	config.AfterConnect = func(context.Context, *pgx.Conn) error {
		connects.Add(1)
		return nil
	}
	config.ConnConfig.RuntimeParams["application_name"] = "changed"
	pool, err := heliospgx.NewWithConfig(ctx, config)
	pgtest.OK(t, err)
	defer pool.Close()
	harness.Await(t, "a read on the replica", func() bool { return harness.PgxValue[bool](t, ctx, pool, "SELECT pg_is_in_recovery()") })
	name := harness.PgxValue[string](t, ctx, pool, "SHOW application_name")
	if limit := pool.Stat().MaxConns(); name != "changed" || connects.Load() == 0 || limit != 2*3 {
		t.Errorf("application_name is %q, with %d calls of AfterConnect and at most %d connections", name, connects.Load(), limit)
	}

	db := heliospgx.OpenDBFromPool(pool)
	harness.Exec(t, ctx, db, "TABLE t")
	pgtest.OK(t, db.Close())
	harness.PgxExec(t, ctx, pool, "TABLE t")

	config.ConnConfig.Password = "wrong"
	refused, err := heliospgx.NewWithConfig(ctx, config)
	pgtest.OK(t, err)
	defer refused.Close()
	if _, ok := errors.AsType[*pgconn.ConnectError](refused.Ping(ctx)); !ok {
		t.Errorf("Ping with a wrong password = %v, want a ConnectError", refused.Ping(ctx))
	}
}

func TestAPoolForALoneStandbyPingsAndBegins(t *testing.T) {
	tier.CI(t)
	c, ctx := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true}), pgtest.Context(t)
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	pool, err := heliospgx.Open(c.Nodes[1].DSN())
	pgtest.OK(t, err)
	defer pool.Close()
	pgtest.OK(t, pool.Ping(ctx))
	pgtest.OK(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		harness.PgxExec(t, ctx, tx, "SELECT 1")
		return nil
	}))
}
