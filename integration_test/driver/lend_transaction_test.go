package driver_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The connection has state, so the driver holds it before the transaction begins. The first
// statement of the transaction is executed by pgx, and must be part of the transaction.
func TestATransactionOnAHeldConnectionIncludesWhatPgxExecutesFirst(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	other := c.Primary().Conn(t)
	harness.PgxExec(t, ctx, other, "CREATE TABLE t (a int)")
	pool := openPgx(t, c)

	writes := map[string]func(pgx.Tx) error{
		"CopyFrom": func(tx pgx.Tx) error {
			_, err := tx.CopyFrom(ctx, pgx.Identifier{"t"}, []string{"a"}, pgx.CopyFromRows([][]any{{1}}))
			return err
		},
		"Conn": func(tx pgx.Tx) error {
			_, err := tx.Conn().Exec(ctx, "INSERT INTO t VALUES (1)")
			return err
		},
	}
	ends := []struct {
		name string
		do   func(pgx.Tx, context.Context) error
		adds int
	}{{"Rollback", pgx.Tx.Rollback, 0}, {"Commit", pgx.Tx.Commit, 1}, {"Rollback after Commit", pgx.Tx.Rollback, 0}}
	count := func() int { return harness.PgxValue[int](t, ctx, other, "SELECT count(*) FROM t") }
	for _, state := range []string{"SELECT pg_advisory_lock(5)", "SET work_mem = '5MB'"} {
		for name, write := range writes {
			conn, err := pool.Acquire(ctx)
			pgtest.OK(t, err)
			harness.PgxExec(t, ctx, conn, state)
			for _, end := range ends {
				before := count()
				tx, err := conn.Begin(ctx)
				pgtest.OK(t, err)
				pgtest.OK(t, write(tx))
				if n := count() - before; n != 0 {
					t.Errorf("%s, %s: other sessions see %d new rows before %s, want 0", state, name, n, end.name)
				}
				pgtest.OK(t, end.do(tx, ctx))
				if n := count() - before; n != end.adds {
					t.Errorf("%s, %s, %s: %d new rows, want %d", state, name, end.name, n, end.adds)
				}
			}
			conn.Release()
		}
	}
}
