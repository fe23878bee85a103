package driver_test

import (
	"database/sql"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// With repeatable read and serializable, the first query of a transaction takes the transaction's
// snapshot. SET and LOCK take no snapshot. So the first query after a LOCK sees everything that was
// committed before the transaction got the lock.
func TestWhatTakesNoSnapshotInPostgreSQLTakesNoneInTheDriver(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	db := open(t, c)
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, db, "CREATE TABLE t (n int)")
	for _, level := range []sql.IsolationLevel{sql.LevelRepeatableRead, sql.LevelSerializable} {
		tx := beginTx(t, ctx, db, &sql.TxOptions{Isolation: level})
		defer tx.Rollback()
		harness.Exec(t, ctx, tx, "SET LOCAL lock_timeout = '10s'")
		harness.Exec(t, ctx, tx, "SHOW lock_timeout")
		before := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t")
		harness.Exec(t, ctx, db, "INSERT INTO t VALUES (1)")
		harness.Exec(t, ctx, tx, "LOCK TABLE t IN EXCLUSIVE MODE")
		if got := harness.Value[int](t, ctx, tx, "SELECT count(*) FROM t"); got != before+1 {
			t.Errorf("%v: the transaction with the lock reads %d rows, want %d", level, got, before+1)
		}
		pgtest.OK(t, tx.Commit())
	}
	tx := beginTx(t, ctx, db, nil)
	defer tx.Rollback()
	harness.Exec(t, ctx, tx, "SET LOCAL lock_timeout = '10s'")
	harness.Exec(t, ctx, tx, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE") // PostgreSQL refuses it after a query
	pgtest.OK(t, tx.Commit())
}
