package driver_test

import (
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Outside a transaction block, PostgreSQL refuses these statements. With the driver they must fail
// too. If the driver opened a transaction for them, they would succeed without any effect.
func TestWhatNeedsATransactionFailsWithoutOne(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t (n int)"))
	for _, params := range []string{"lsn=eager", "lsn=lazy", "resolve=all"} {
		db := open(t, c, params)
		for _, query := range []string{"LOCK TABLE t", "/* all of it */ lock t IN SHARE MODE", "DECLARE c CURSOR FOR SELECT 1", "SAVEPOINT s", "RELEASE s", "ROLLBACK TO s"} {
			if _, err := db.ExecContext(ctx, query); harness.SQLState(err) != "25P01" {
				t.Errorf("%s: %s outside a transaction = %v, want SQLSTATE 25P01", params, query, err)
			}
		}
		tx := beginTx(t, ctx, db, nil)
		harness.Exec(t, ctx, tx, "LOCK TABLE t")
		pgtest.OK(t, tx.Commit())
	}
}
