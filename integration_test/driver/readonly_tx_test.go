package driver_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A read-only transaction runs on a replica that has replayed the writes of its session.
func TestReadOnlyTransactionsRunOnFreshReplicas(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2, Shared: true})
	db := open(t, c)
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, db, "CREATE TABLE t (id int PRIMARY KEY, n int)")
	harness.Exec(t, ctx, db, "INSERT INTO t VALUES (1, 0)")
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	awaitRoles(t, harness.ClusterOf(t, db), c.Primary(), 2)

	n := 0
	for name, tt := range map[string]struct {
		level   sql.IsolationLevel
		replica bool
	}{
		"default":         {sql.LevelDefault, true},
		"read committed":  {sql.LevelReadCommitted, true},
		"repeatable read": {sql.LevelRepeatableRead, true},
		"snapshot":        {sql.LevelSnapshot, true},
		"serializable":    {sql.LevelSerializable, false},
	} {
		t.Run(name, func(t *testing.T) {
			// Right after a write the replicas may still be behind. So the transaction may run on
			// any node. It must see the write on each.
			const rounds = 100
			own := helios.NewSession()
			early, late := 0, 0
			look := func() bool {
				session := helios.WithSession(ctx, own)
				tx := beginTx(t, session, db, &sql.TxOptions{Isolation: tt.level, ReadOnly: true})
				defer tx.Rollback()
				for range 2 {
					if got := harness.Value[int](t, session, tx, "SELECT n FROM t WHERE id = 1"); got != n {
						t.Fatalf("the transaction reads %d, want %d, which its session wrote", got, n)
					}
				}
				replica := harness.Value[bool](t, session, tx, "SELECT pg_is_in_recovery()")
				pgtest.OK(t, tx.Commit())
				return replica
			}
			for range rounds {
				n++
				own = helios.NewSession()
				harness.Exec(t, helios.WithSession(ctx, own), db, "UPDATE t SET n = $1 WHERE id = 1", n)
				if look() {
					early++
				}
			}
			// Once the replicas have caught up, the transaction must run on one of them.
			pgtest.OK(t, c.WaitCaughtUp(ctx))
			if tt.replica { // the driver does not use a replica for some milliseconds after it was behind
				harness.Await(t, "the driver to use a replica again", look)
			}
			for range rounds {
				if look() {
					late++
				}
			}
			t.Logf("FIGURES read-only transactions, %s: on replicas %d of %d right after a write, %d of %d later", name, early, rounds, late, rounds)
			if (tt.replica && late != rounds) || (!tt.replica && early+late != 0) {
				t.Errorf("%d of %d transactions ran on replicas after these had caught up, want all, or none if serializable", late, rounds)
			}
		})
	}
}

// A repeatable read transaction on a replica keeps its snapshot: it does not see later commits.
func TestARepeatableReadTransactionOnAReplicaKeepsItsSnapshot(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	db := open(t, c)
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, db, "CREATE TABLE t (n int)")
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	awaitRoles(t, harness.ClusterOf(t, db), c.Primary(), 1)
	tx := beginTx(t, ctx, db, &sql.TxOptions{Isolation: sql.LevelRepeatableRead, ReadOnly: true})
	defer tx.Rollback()
	before := harness.Value[int](t, ctx, tx, "SELECT count(*) FROM t")
	harness.Exec(t, ctx, db, "INSERT INTO t VALUES (1)")
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	if after := harness.Value[int](t, ctx, tx, "SELECT count(*) FROM t"); before != 0 || after != 0 {
		t.Errorf("the transaction read %d rows and then %d, want 0 twice", before, after)
	}
	pgtest.OK(t, tx.Commit())
}

// A write in a read-only transaction fails with PostgreSQL's error, on the primary and on a
// replica.
func TestAWriteInAReadOnlyTransactionIsRefused(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	db := open(t, c)
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, db, "CREATE TABLE t (n int)")
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelSerializable} {
		for _, first := range []bool{true, false} {
			tx := beginTx(t, ctx, db, &sql.TxOptions{Isolation: level, ReadOnly: true})
			if !first {
				harness.Value[int](t, ctx, tx, "SELECT 1")
			}
			_, err := tx.ExecContext(ctx, "INSERT INTO t VALUES (1)")
			if refused, ok := err.(*pgconn.PgError); !ok || refused.Code != "25006" { //nolint:errorlint // the driver returns it unwrapped
				t.Errorf("%v, first statement %t: INSERT = %v, want 25006", level, first, err)
			}
			pgtest.OK(t, tx.Rollback())
		}
	}
	if n := harness.Value[int](t, helios.Primary(ctx), db, "SELECT count(*) FROM t"); n != 0 {
		t.Errorf("%d rows were written, want none", n)
	}
}

// A fresh replica is available. Still, a read-only transaction has the same result as on the
// primary, whatever its first statement is.
func TestAReadOnlyTransactionDoesTheSameAsOnThePrimary(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	db := open(t, c)
	ctx := pgtest.Context(t)
	for _, text := range []string{"CREATE TABLE t (n int)", "CREATE UNLOGGED TABLE unlogged AS SELECT 1 AS n", "CREATE SEQUENCE s"} {
		harness.Exec(t, ctx, db, text)
	}
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	awaitRoles(t, harness.ClusterOf(t, db), c.Primary(), 1)
	exporter := c.Primary().Conn(t)
	harness.PgxExec(t, ctx, exporter, "BEGIN ISOLATION LEVEL REPEATABLE READ")
	snapshot := harness.PgxValue[string](t, ctx, exporter, "SELECT pg_export_snapshot()")

	stdlib, err := sql.Open("pgx", c.Primary().DSN())
	pgtest.OK(t, err)
	defer stdlib.Close()
	for _, level := range []sql.IsolationLevel{sql.LevelDefault, sql.LevelRepeatableRead, sql.LevelSerializable} {
		for _, text := range []string{
			"SELECT count(*) FROM t", "SELECT n FROM unlogged", "SELECT pg_notify('news', 'x')", "NOTIFY news", "SELECT txid_current()",
			"LOCK TABLE t IN ACCESS SHARE MODE", "LOCK TABLE t IN SHARE MODE", "SET TRANSACTION SNAPSHOT '" + snapshot + "'",
			"SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "SET LOCAL work_mem = '1MB'", "SELECT set_config('app.tenant', 'a', true)",
			"SELECT pg_advisory_xact_lock(1)", "DECLARE c CURSOR FOR SELECT n FROM t", "SELECT nextval('s')", "INSERT INTO t VALUES (1)", "SHOW work_mem",
		} {
			for _, first := range []string{"", "SET LOCAL work_mem = '2MB'"} {
				if got, want := readOnly(t, db, level, first, text), readOnly(t, stdlib, level, first, text); got != want {
					t.Errorf("%v, %s; %s: error %q with helios, %q with pgx's driver", level, first, text, got, want)
				}
			}
		}
	}
}

// readOnly executes the statements in first and text, and then a query, in one read-only
// transaction. The parameter first may be empty. readOnly returns the SQLSTATE of the first error,
// or "" if there is none.
func readOnly(t *testing.T, db *sql.DB, level sql.IsolationLevel, first, text string) string {
	t.Helper()
	tx := beginTx(t, pgtest.Context(t), db, &sql.TxOptions{Isolation: level, ReadOnly: true})
	defer tx.Rollback()
	if first != "" {
		harness.Exec(t, context.Background(), tx, first)
	}
	_, err := tx.Exec(text)
	if err == nil {
		_, err = tx.Exec("SELECT count(*) FROM t")
	}
	if err == nil {
		err = tx.Commit()
	}
	if err == nil {
		return ""
	}
	return kind(err)
}

// A transaction that may write runs on the primary from the beginning, even if its first statement
// is a read.
func TestAReadWriteTransactionBeginsOnThePrimary(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2, Shared: true})
	db := open(t, c)
	ctx := pgtest.Context(t)
	harness.Exec(t, ctx, db, "CREATE TABLE t (n int)")
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	for _, level := range []sql.IsolationLevel{sql.LevelDefault, sql.LevelRepeatableRead, sql.LevelSerializable} {
		tx := beginTx(t, helios.WithSession(ctx, helios.NewSession()), db, &sql.TxOptions{Isolation: level})
		if harness.Value[bool](t, ctx, tx, "SELECT pg_is_in_recovery()") {
			t.Errorf("%v: the transaction runs on a replica", level)
		}
		harness.Exec(t, ctx, tx, "INSERT INTO t SELECT count(*) FROM t")
		pgtest.OK(t, tx.Commit())
	}
	if got := harness.ClusterOf(t, db).Stats().Learned; got != 0 {
		t.Errorf("%d statements were tried on a replica first, want none", got)
	}
}
