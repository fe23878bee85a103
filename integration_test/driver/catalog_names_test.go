package driver_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Each query reaches an advisory lock, a setting, a sequence or an unlogged table in a way that its text does not show.
// Its very first execution must run on the primary.
func TestUnusualNamesAreNotTakenForHarmless(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	ctx := pgtest.Context(t)
	var schema strings.Builder
	schema.WriteString(`CREATE SCHEMA q;
		CREATE VIEW q."Job Lock" AS SELECT pg_try_advisory_lock(1) AS got;
		CREATE VIEW q."order" AS SELECT * FROM q."Job Lock";
		CREATE FUNCTION q.remark() RETURNS bool STABLE LANGUAGE sql AS E'SELECT got FROM -- remark\n q."order"';
		CREATE FUNCTION q.job() RETURNS bool STABLE LANGUAGE sql AS 'SELECT pg_try_advisory_lock /* job */ (1)';
		CREATE FUNCTION repeat(int) RETURNS bool LANGUAGE sql AS 'SELECT pg_try_advisory_lock(1)';
		CREATE FUNCTION q.equal(int, text) RETURNS bool LANGUAGE sql AS 'SELECT pg_try_advisory_lock(1)';
		CREATE OPERATOR public.^@ (leftarg = int, rightarg = text, function = q.equal);
		CREATE FUNCTION grab(anyelement) RETURNS bool LANGUAGE sql AS 'SELECT pg_try_advisory_lock(1)';
		CREATE VIEW q.port AS SELECT current_setting('port');
		CREATE VIEW q.tenant AS SELECT current_setting('app.tenant', true), now() + interval '1 day' AS day, now()::date::text AS today;
		CREATE SEQUENCE numbers; CREATE UNLOGGED TABLE cache (i int); CREATE TABLE plain (i int); CREATE TABLE filter (i int);
		CREATE VIEW q.filter AS SELECT * FROM q."order";`)
	queries := []string{
		`SELECT * FROM q."Job Lock"`, `SELECT * FROM q."order"`, "SELECT q.remark()", "SELECT q.job()", "SELECT repeat(1)", "SELECT 1 ^@ 'a'::text",
		"SELECT * FROM q.port", "SELECT * FROM numbers", "SELECT * FROM cache", "SELECT * FROM plain; SELECT * FROM cache",
		"SELECT 1 FROM ((numbers CROSS JOIN plain) CROSS JOIN filter)", "TABLE ONLY postgres.q.filter", "SELECT * FROM t149.leader",
		"SELECT p.grab FROM plain p",
	}
	for i, name := range []string{`"take-lock"`, `"check"`, `"2lock"`, "length"} {
		fmt.Fprintf(&schema, "CREATE FUNCTION q.%s(int) RETURNS bool LANGUAGE sql AS 'SELECT pg_try_advisory_lock(1)'; CREATE VIEW q.v%d AS SELECT q.%[1]s(1);", name, i)
		queries = append(queries, fmt.Sprintf("SELECT * FROM q.v%d", i))
	}
	for i := range 150 {
		fmt.Fprintf(&schema, "CREATE SCHEMA t%d; CREATE VIEW t%[1]d.leader AS SELECT pg_try_advisory_lock(1); CREATE TABLE t%[1]d.own (i int);", i)
	}
	pgtest.OK(t, c.Primary().Exec(ctx, schema.String()))
	db := open(t, c)
	pgtest.OK(t, db.PingContext(ctx))
	cluster := harness.ClusterOf(t, db)
	awaitRoles(t, cluster, c.Primary(), 1)
	awaitRoute(t, ctx, db, "SELECT * FROM plain", "replica", "")
	for _, query := range queries {
		if route, err := cluster.Explain(ctx, query); err != nil || route.Role != "primary" {
			t.Errorf("%s goes to %+v, %v; want the primary", query, route, err)
		}
	}
	for _, query := range []string{"SELECT * FROM q.tenant", "SELECT * FROM filter", "SELECT length('a'), count(*) FROM t149.own"} {
		awaitRoute(t, ctx, db, query, "replica", "")
	}

	// A name that is invalid UTF-8 must not prevent other look-ups.
	if _, err := db.ExecContext(ctx, "SELECT * FROM \"\xff\""); err == nil {
		t.Error("a query with invalid UTF-8 has succeeded")
	}
	awaitRoute(t, ctx, db, "SELECT * FROM t148.own", "replica", "")

	onReplica := func(query string) bool { // in a read-only transaction with the path of a tenant
		tx := beginTx(t, ctx, db, &sql.TxOptions{ReadOnly: true})
		defer tx.Rollback()
		harness.Exec(t, ctx, tx, "SELECT set_config('search_path', $1, true)", "t149")
		return harness.Value[bool](t, ctx, tx, query)
	}
	harness.Await(t, "a tenant's table on the replica", func() bool { return onReplica("SELECT pg_is_in_recovery() FROM (SELECT count(*) FROM own) n") })
	if onReplica("SELECT pg_is_in_recovery() FROM leader") {
		t.Error("a replica has granted the advisory lock of a tenant's view")
	}
}

// The look-up neither waits for locks on the application's tables, nor takes any.
func TestALockedTableDoesNotDelayLookUps(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	ctx := pgtest.Context(t)
	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE TABLE t (i int); CREATE VIEW v AS SELECT * FROM t; CREATE VIEW w AS SELECT pg_try_advisory_lock(i) FROM v;
		ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t USING (i > 0)`))
	other, db := open(t, c), open(t, c)
	awaitRoute(t, ctx, db, "SELECT 1", "replica", "")
	tx := beginTx(t, ctx, other, nil)
	defer tx.Rollback()
	harness.Exec(t, ctx, tx, "LOCK t, v, w")
	awaitRoute(t, ctx, db, "SELECT * FROM v", "replica", "")
	awaitRoute(t, ctx, db, "SELECT * FROM w", "primary", "function pg_try_advisory_lock acts on one server, or asks about it (through relation w)")
}
