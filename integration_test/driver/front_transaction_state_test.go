package driver_test

import (
	"errors"
	"io"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/heliospgx"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestStateOfATransactionWorksBehindAPooler(t *testing.T) {
	tier.CI(t)
	_, pooler := behindPgBouncer(t, "CREATE TABLE t (id serial, copy int)")
	ctx := pgtest.Context(t)
	pool, err := heliospgx.Open("helios://postgres@" + pooler + "/postgres?sslmode=disable")
	pgtest.OK(t, err)
	defer pool.Close()
	inTx := func(name string, f func(*testing.T, pgx.Tx)) {
		t.Run(name, func(t *testing.T) {
			pgtest.OK(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { f(t, tx); return nil }))
		})
	}
	const insert, set = "INSERT INTO t DEFAULT VALUES", "SELECT set_config($1, $2, $3)"

	for _, tt := range []struct{ first, isTrue string }{
		{insert, "SELECT currval('t_id_seq') = max(id) AND lastval() = max(id) FROM t"},
		{"SELECT set_config('a.b', '1', true), pg_advisory_xact_lock(1)", "SELECT current_setting('a.b') = '1'"},
		{"CREATE TEMP TABLE x ON COMMIT DROP AS SELECT true AS a", "SELECT a FROM pg_temp.x"},
		{"DECLARE c CURSOR FOR SELECT true FROM t FOR UPDATE", "FETCH c"},
		{"SET TRANSACTION ISOLATION LEVEL REPEATABLE READ", "SELECT pg_export_snapshot() <> ''"},
	} {
		inTx(tt.isTrue, func(t *testing.T, tx pgx.Tx) {
			harness.PgxExec(t, ctx, tx, tt.first)
			if !harness.PgxValue[bool](t, ctx, tx, tt.isTrue) {
				t.Errorf("it is false after %s", tt.first)
			}
		})
	}
	inTx("the arguments of set_config decide", func(t *testing.T, tx pgx.Tx) {
		for _, on := range []func() harness.PgxRunner{func() harness.PgxRunner { return tx }, func() harness.PgxRunner { return tx.Conn() }} {
			harness.PgxExec(t, ctx, on(), set, "a.b", "2", true)
			harness.PgxExec(t, ctx, on(), "SELECT set_config('a.b', '2', @local)", pgx.NamedArgs{"local": true})
			_, err := on().Exec(ctx, set, "a.b", "2", false)
			wantPoolerError(t, err)
		}
	})
	inTx("large objects", func(t *testing.T, tx pgx.Tx) {
		objects := tx.LargeObjects()
		oid, err := objects.Create(ctx, 0)
		pgtest.OK(t, err)
		object, err := objects.Open(ctx, oid, pgx.LargeObjectModeRead|pgx.LargeObjectModeWrite)
		pgtest.OK(t, err)
		_, writing := object.Write([]byte("data"))
		_, seeking := object.Seek(0, io.SeekStart)
		got, reading := io.ReadAll(object)
		if err := errors.Join(writing, seeking, reading, object.Close()); err != nil || string(got) != "data" {
			t.Errorf("the object has %q, %v, want data", got, err)
		}
	})
	t.Run("a batch", func(t *testing.T) {
		var batch pgx.Batch
		batch.Queue(set, "a.b", "3", true)
		batch.Queue(insert)
		batch.Queue("SELECT lastval()")
		pgtest.OK(t, pool.SendBatch(ctx, &batch).Close())
		batch = pgx.Batch{}
		batch.Queue(set, "a.b", "3", true)
		batch.Queue(set, "a.b", "3", false)
		wantPoolerError(t, pool.SendBatch(ctx, &batch).Close())
	})
	t.Run("the value of an earlier transaction", func(t *testing.T) {
		for range 20 { // in all sessions of the pooler
			harness.PgxExec(t, ctx, pool, "INSERT INTO t (copy) VALUES (currval('t_id_seq'))")
		}
		_, err := pool.Exec(ctx, "SELECT lastval()")
		wantPoolerError(t, err)
		if _, err = pool.Exec(ctx, "UPDATE t SET copy = lastval()"); harness.SQLState(err) != "55000" {
			t.Errorf("a write with the lastval of another transaction = %v, want SQLSTATE 55000", err)
		}
	})
}
