package driver_test

import (
	"database/sql"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A standby refuses all queries at the default level serializable, also those of the driver.
func TestANamedIsolationLevelUsesAReplicaWhereSerializableIsTheDefault(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t AS SELECT 0 AS n"))
	db, alter := role(t, c, "app", "pool_max_conns=2")
	alter("SET default_transaction_isolation = serializable")
	pgtest.OK(t, db.PingContext(ctx))
	known := harness.ClusterOf(t, db)
	awaitRoles(t, known, c.Primary(), 1)

	for range 2 { // the driver asks the replica whether a session has seen the second of these transactions
		harness.PgxExec(t, ctx, c.Primary().Conn(t), "BEGIN; SELECT pg_current_xact_id()")
	}
	session, n := helios.WithSession(ctx, helios.NewSession()), 0
	for level, name := range map[sql.IsolationLevel]string{sql.LevelRepeatableRead: "repeatable read", sql.LevelReadCommitted: "read committed"} {
		for _, setting := range []string{"", "SET LOCAL work_mem = '1MB'"} {
			n++
			harness.Exec(t, session, db, "UPDATE t SET n = $1", n)
			harness.Value[int](t, ctx, db, "SELECT n FROM t") // the replica refuses this
			harness.Await(t, name+" on the replica", func() bool {
				tx := beginTx(t, session, db, &sql.TxOptions{ReadOnly: true, Isolation: level})
				defer tx.Rollback()
				if setting != "" {
					harness.Exec(t, session, tx, setting)
				}
				if got := harness.Value[int](t, session, tx, "SELECT n FROM t"); got != n {
					t.Fatalf("%s: the transaction reads %d, want %d", level, got, n)
				}
				if got := harness.Value[string](t, session, tx, "/* helios:replica */ SHOW transaction_isolation"); got != name {
					t.Fatalf("the transaction has the level %s, want %s", got, name)
				}
				return harness.Value[bool](t, session, tx, "SELECT pg_is_in_recovery()")
			})
		}
	}
	if got := harness.Value[string](t, ctx, db, "SHOW transaction_isolation"); got != "serializable" {
		t.Errorf("other statements have the level %s, want serializable", got)
	}
	if harness.Value[bool](t, ctx, db, "SELECT pg_is_in_recovery()") {
		t.Error("a serializable read ran on the replica")
	}
	if conns := statusOf(known, c.Nodes[1]).Conns; conns.Dialed > 2 {
		t.Errorf("%d connections were made to the replica, want at most 2", conns.Dialed)
	}
}
