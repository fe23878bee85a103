package driver_test

import (
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestAnOrdinaryUserWritesWithoutThePrivilegeForLogicalMessages(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.CreateUser(ctx, "app", ""))
	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE TABLE t (id int); GRANT ALL ON t TO app;
		DO $$ DECLARE f regprocedure; BEGIN FOR f IN SELECT oid FROM pg_proc WHERE proname = 'pg_logical_emit_message' LOOP
			EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', f);
		END LOOP; END $$`))
	for _, param := range []string{"resolve=transactions", "resolve=all", "client_min_messages=error"} {
		db := openAs(t, c, "app", param)
		for range 3 {
			harness.Exec(t, ctx, db, "INSERT INTO t VALUES (1)")
			tx := beginTx(t, ctx, db, nil)
			harness.Exec(t, ctx, tx, "INSERT INTO t VALUES (2)")
			pgtest.OK(t, tx.Commit())
		}
	}
}
