package driver_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The context of a write ends while its commit waits for a standby. A cancel request would make the commit
// visible, so none is sent. A write that has not reached its commit is still cancelled.
func TestACancelledContextLeavesAWaitingCommitHidden(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{})
	ctx, primary := pgtest.Context(t), c.Primary()
	pgtest.OK(t, primary.Exec(ctx, "CREATE TABLE t (n int)"))
	pgtest.OK(t, c.Configure(ctx, primary, map[string]string{"synchronous_standby_names": "nobody"}))
	db := open(t, c, "consistency=strong")
	pool := openPgx(t, c)
	primaryPool, err := pool.PrimaryPool(ctx, nil)
	pgtest.OK(t, err)
	defer primaryPool.Close()

	// interrupt ends the context of a write when the query returns true.
	interrupt := func(write func(context.Context) error, query string) error {
		limited, cancel := context.WithCancel(ctx)
		defer cancel()
		done := make(chan error, 1)
		go func() { done <- write(limited) }()
		pgtest.OK(t, primary.Await(ctx, query))
		cancel()
		return <-done
	}
	execs := func(sql string) func(context.Context) error {
		return func(ctx context.Context) error { _, err := db.ExecContext(ctx, sql); return err }
	}
	const sleeps = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep')"
	if err := interrupt(execs("INSERT INTO t SELECT 0 FROM pg_sleep(555)"), sleeps); !errors.Is(err, helios.ErrOutcomeUnknown) {
		t.Errorf("a slow write = %v, want ErrOutcomeUnknown", err)
	}
	pgtest.OK(t, primary.Await(ctx, "SELECT NOT ("+sleeps+")"))

	writes := []func(context.Context) error{
		execs("INSERT INTO t VALUES (1)"),
		execs("BEGIN; INSERT INTO t VALUES (2); COMMIT"),
		func(ctx context.Context) error {
			_, err := pool.CopyFrom(ctx, pgx.Identifier{"t"}, []string{"n"}, pgx.CopyFromRows([][]any{{3}}))
			return err
		},
		func(ctx context.Context) error {
			_, err := primaryPool.Exec(ctx, "INSERT INTO t VALUES (4)")
			return err
		},
	}
	for i, write := range writes {
		began := harness.Value[string](t, ctx, db, "SELECT clock_timestamp()::text")
		if interrupt(write, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query_start > '"+began+"')") == nil {
			t.Errorf("write %d succeeded without a standby", i+1)
		}
	}
	ended := time.Now()
	harness.Await(t, "the driver to have had the time for all its cancel requests", func() bool {
		if shown := harness.Value[string](t, ctx, db, "SELECT coalesce(string_agg(n::text, ' '), '') FROM t"); shown != "" {
			t.Fatalf("a strong read shows the writes %s, which no standby has", shown)
		}
		return time.Since(ended) > 3*time.Second
	})
	pgtest.OK(t, c.Configure(ctx, primary, map[string]string{"synchronous_standby_names": ""}))
	harness.Await(t, "all commits to be visible", func() bool { return harness.Value[int](t, ctx, db, "SELECT count(*) FROM t") == len(writes) })
}
