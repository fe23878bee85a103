package driver_test

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestAConnectionThatIsFirstLentInAReadOnlyTransaction(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	ctx := pgtest.Context(t)
	other := c.Primary().Conn(t)
	const inRecovery = "SELECT pg_is_in_recovery()"
	readOnly := pgx.TxOptions{AccessMode: pgx.ReadOnly}
	p := openPgx(t, c, "probe_timeout=1m", "pool_max_conns=1")
	pgtest.OK(t, p.Ping(ctx))
	cluster := harness.ClusterOf(t, p.DB())
	awaitRoles(t, cluster, c.Primary(), 1)
	// onReplica returns a transaction whose first statement the replica has executed.
	onReplica := func(t *testing.T, on *heliospgx.Conn, first string) (tx pgx.Tx) {
		t.Helper()
		harness.Await(t, "a transaction on the replica", func() bool {
			before := statusOf(cluster, c.Replicas()[0]).Reads
			var err error
			tx, err = on.BeginTx(ctx, readOnly)
			pgtest.OK(t, err)
			harness.PgxExec(t, ctx, tx, first)
			if statusOf(cluster, c.Replicas()[0]).Reads > before {
				return true
			}
			pgtest.OK(t, tx.Rollback(ctx))
			harness.PgxExec(t, ctx, other, "SELECT pg_logical_emit_message(true, 'test', '')") // gives the idle replica WAL to replay
			return false
		})
		t.Cleanup(func() { tx.Rollback(ctx) })
		return tx
	}

	t.Run("before the first read, it is on the primary and stays usable", func(t *testing.T) {
		conn := acquired(t, ctx, p)
		tx := onReplica(t, conn, "SET LOCAL work_mem = '5MB'")
		harness.PgxExec(t, ctx, tx, "SAVEPOINT early")
		pg := conn.Conn()
		harness.PgxExec(t, ctx, pg, "RELEASE early")
		pgxWant(t, ctx, pg, false, inRecovery)
		pgxWant(t, ctx, pg, "5MB on", "SELECT current_setting('work_mem') || ' ' || current_setting('transaction_read_only')")
		pgtest.OK(t, tx.Commit(ctx))
		pgxWant(t, ctx, conn, int(pg.PgConn().PID()), "SELECT pg_backend_pid()")
		pgxWant(t, ctx, pg, "off", "SHOW transaction_read_only")
	})
	for name, end := range map[string]func(pgx.Tx) error{
		"Commit":   func(tx pgx.Tx) error { return tx.Commit(ctx) },
		"Rollback": func(tx pgx.Tx) error { return tx.Rollback(ctx) },
	} {
		t.Run("after a read on the replica, it ends with "+name, func(t *testing.T) {
			conn := acquired(t, ctx, p)
			tx := onReplica(t, conn, "SELECT 1")
			pg := conn.Conn()
			pgxWant(t, ctx, pg, true, inRecovery)
			pgtest.OK(t, end(tx))
			if _, err := pg.Exec(ctx, "SELECT 1"); err == nil || !refusedOnReplica(err.Error()) {
				t.Errorf("Exec after the transaction = %v, want an error that names the remedy", err)
			}
			pgxWant(t, ctx, conn.Conn(), false, inRecovery)
		})
	}
	t.Run("it stays usable if all statements run on replicas", func(t *testing.T) {
		standby, err := heliospgx.Open(c.DSNOf(c.Replicas(), "target_session_attrs=standby", "probe_timeout=1m"))
		pgtest.OK(t, err)
		t.Cleanup(standby.Close)
		conn := acquired(t, ctx, standby)
		tx, err := conn.BeginTx(ctx, readOnly)
		pgtest.OK(t, err)
		pg := conn.Conn()
		pgtest.OK(t, tx.Commit(ctx))
		pgxWant(t, ctx, pg, true, inRecovery)
		if conn.Conn() != pg {
			t.Error("Conn returns another connection after the transaction")
		}
	})
}

// The position of a write of pgx is not known. A program that reads only in transactions must find it out too.
func TestReadOnlyTransactionsReturnToTheReplicaAfterAWriteOfPgx(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	ctx := pgtest.Context(t)
	p := openPgx(t, c, "probe_timeout=1m")
	harness.PgxExec(t, ctx, p, "CREATE TABLE t (a int)")
	for rows := 1; rows <= 3; rows++ {
		_, err := p.CopyFrom(ctx, pgx.Identifier{"t"}, []string{"a"}, oneRow())
		pgtest.OK(t, err)
		harness.Await(t, "a transaction on the replica", func() (onReplica bool) {
			pgtest.OK(t, pgx.BeginTxFunc(ctx, p, pgx.TxOptions{AccessMode: pgx.ReadOnly}, func(tx pgx.Tx) error {
				pgxWant(t, ctx, tx, rows, "SELECT count(*) FROM t")
				return tx.Conn().QueryRow(ctx, "SELECT pg_is_in_recovery()").Scan(&onReplica)
			}))
			return onReplica
		})
	}
}
