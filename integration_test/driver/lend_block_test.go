package driver_test

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The driver rolls back a transaction of its own that a statement or a COMMIT has left open. It must
// not take a later transaction of the application for that one.
func TestTheDriverRollsBackOnlyItsOwnTransaction(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	other := c.Primary().Conn(t)
	harness.PgxExec(t, ctx, other, "CREATE TABLE t (a int); CREATE TABLE once (a int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
	p := openPgx(t, c, "resolve=all")
	writeTwice := func(t *testing.T, first, second harness.PgxRunner, tx pgx.Tx) {
		t.Helper()
		harness.PgxExec(t, ctx, other, "DELETE FROM t")
		harness.PgxExec(t, ctx, first, "INSERT INTO t VALUES (1)")
		harness.PgxExec(t, ctx, second, "INSERT INTO t VALUES (2)")
		pgxWant(t, ctx, other, 0, "SELECT count(*) FROM t")
		pgtest.OK(t, tx.Commit(ctx))
		pgxWant(t, ctx, other, 2, "SELECT count(*) FROM t")
	}

	t.Run("pgx begins after a write of the driver", func(t *testing.T) {
		conn := acquired(t, ctx, p)
		pg := conn.Conn()
		harness.PgxExec(t, ctx, conn, "INSERT INTO t VALUES (0)")
		tx := begun(t, ctx, pg)
		writeTwice(t, tx, conn, tx)
	})
	t.Run("the driver begins after a refused COMMIT", func(t *testing.T) {
		conn := acquired(t, ctx, p)
		tx := begun(t, ctx, conn)
		harness.PgxExec(t, ctx, tx, "INSERT INTO once VALUES (1); INSERT INTO once VALUES (1)")
		if tx.Commit(ctx) == nil {
			t.Fatal("Commit of a duplicate succeeded")
		}
		tx = begun(t, ctx, conn)
		writeTwice(t, tx, tx, tx)
	})
	t.Run("a failed batch has made the driver keep the connection", func(t *testing.T) {
		conn := acquired(t, ctx, p)
		b := &pgx.Batch{}
		b.Queue("SELECT pg_advisory_lock(1)")
		b.Queue("INSERT INTO t SELECT 1 / g FROM generate_series(0, 0) g")
		if conn.SendBatch(ctx, b).Close() == nil {
			t.Fatal("a division by zero succeeded")
		}
		tx := begun(t, ctx, conn.Conn())
		writeTwice(t, tx, conn, tx)
	})
}
