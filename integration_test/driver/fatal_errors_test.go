package driver_test

import (
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// When the server ends a session, the program receives the server's error with the reason.
func TestTheServersWordOnTheEndOfASessionIsReturned(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t (n int)"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	t.Run("transaction_timeout", func(t *testing.T) {
		if harness.Major < 17 {
			t.Skip("transaction_timeout needs PostgreSQL 17")
		}
		db := open(t, c, "transaction_timeout=300ms")
		for _, query := range []string{
			"SELECT pg_sleep(60)", "INSERT INTO t SELECT 1 FROM pg_sleep(60)", "DO 'BEGIN PERFORM pg_sleep(60); END'",
			"CREATE TABLE u AS SELECT 1 FROM pg_sleep(60)",
		} {
			begun := time.Now()
			_, err := db.ExecContext(ctx, query)
			if refused, ok := err.(*pgconn.PgError); !ok || refused.Code != "25P04" { //nolint:errorlint // the driver returns it unwrapped
				t.Errorf("%s = %v after %v, want the server's 25P04", query, err, time.Since(begun))
			}
		}
		if n := harness.Value[int](t, ctx, db, "/* helios:primary */ SELECT count(*) FROM t"); n != 0 {
			t.Errorf("%d rows were committed, want none", n)
		}
	})
	t.Run("idle_in_transaction_session_timeout", func(t *testing.T) {
		db := open(t, c, "idle_in_transaction_session_timeout=50ms")
		tx := beginTx(t, ctx, db, nil)
		defer tx.Rollback()
		harness.Exec(t, ctx, tx, "INSERT INTO t VALUES (1)")
		pgtest.OK(t, c.Primary().Await(ctx, "SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE state = 'idle in transaction')"))
		_, err := tx.ExecContext(ctx, "INSERT INTO t VALUES (2)")
		if harness.SQLState(err) != "25P03" || !errors.Is(err, helios.ErrNotCommitted) {
			t.Errorf("Exec = %v, want the server's 25P03 in %v", err, helios.ErrNotCommitted)
		}
	})
}
