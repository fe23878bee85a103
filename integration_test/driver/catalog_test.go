package driver_test

import (
	"context"
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
)

// catalogSchema has functions, views and other objects that execute functions.
const catalogSchema = `
CREATE SCHEMA app;
CREATE TABLE app.t (id int PRIMARY KEY);
CREATE FUNCTION app.price(int) RETURNS int STABLE LANGUAGE sql AS 'SELECT $1';
CREATE FUNCTION app.total() RETURNS bigint STABLE BEGIN ATOMIC SELECT count(*) FROM app.t; END;
CREATE FUNCTION app.audit() RETURNS int VOLATILE LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION app.cost(int) RETURNS int STABLE LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION public.cost(text) RETURNS int VOLATILE LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION app.hidden() RETURNS int STABLE LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'SELECT pg_advisory_xact_lock(1)'; RETURN 1; END $$;
CREATE FUNCTION app.deep() RETURNS int STABLE LANGUAGE sql AS 'SELECT app.hidden()';
CREATE FUNCTION app."Mixed Case"() RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1';
CREATE FUNCTION app.step(int, int) RETURNS int VOLATILE LANGUAGE sql AS 'SELECT $1 + $2';
CREATE AGGREGATE app.gather(int) (sfunc = app.step, stype = int, initcond = '0');
CREATE AGGREGATE app.add_up(int) (sfunc = int4pl, stype = int, initcond = '0');
CREATE FUNCTION app.same(int, int) RETURNS boolean VOLATILE LANGUAGE sql AS 'SELECT $1 = $2';
CREATE OPERATOR public.=== (leftarg = int, rightarg = int, function = app.same);
CREATE OPERATOR public.==== (leftarg = int, rightarg = int, function = int4eq);
CREATE DOMAIN app.checked AS int CHECK (app.audit() = 1);
CREATE VIEW app.logged AS SELECT id, app.audit() FROM app.t;
CREATE VIEW app.outermost AS SELECT id FROM app.logged;
CREATE VIEW app.plain AS SELECT id, app.price(id) FROM app.t;
CREATE VIEW app.sessions AS SELECT pid FROM pg_stat_activity;
CREATE TABLE app.secret (id int);
ALTER TABLE app.secret ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON app.secret USING (app.audit() = id);
CREATE SEQUENCE app.counter;`

// Functions that only read run on replicas, and everything that executes a volatile function runs on
// the primary.
func TestTheCatalogDecidesAboutFunctionsAndViews(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	ctx := pgtest.Context(t)
	schema := catalogSchema
	if harness.Major < 14 {
		schema = strings.Replace(schema, "BEGIN ATOMIC SELECT count(*) FROM app.t; END", "LANGUAGE sql AS 'SELECT count(*) FROM app.t'", 1)
	}
	pgtest.OK(t, c.Primary().Exec(ctx, schema))
	db := open(t, c)
	pgtest.OK(t, db.PingContext(ctx))
	awaitRoles(t, harness.ClusterOf(t, db), c.Primary(), 1)
	tests := []struct{ query, role, reason string }{
		{"SELECT app.price(1)", "replica", ""},
		{"SELECT app.total()", "replica", ""},
		{`SELECT app."Mixed Case"()`, "replica", ""},
		{"SELECT app.audit()", "primary", "function audit is volatile"},
		{"SELECT app.cost(1)", "replica", ""},
		{"SELECT cost('a')", "primary", "function cost is volatile"},
		{"SELECT app.hidden()", "primary", "function hidden uses EXECUTE"},
		{"SELECT app.deep()", "primary", "(through function deep"},
		{"SELECT app.gather(id) FROM app.t", "primary", "function step is volatile (through function gather)"},
		{"SELECT app.add_up(id) FROM app.t", "replica", ""},
		{"SELECT 1 === 1", "primary", "function same is volatile (through operator ===)"},
		{"SELECT 1 ==== 1", "replica", ""},
		{"SELECT 1::app.checked", "primary", "function audit is volatile (through type checked)"},
		{"SELECT CAST(1 AS app.checked)", "primary", "function audit is volatile (through type checked)"},
		{"SELECT * FROM app.logged", "primary", "function audit is volatile (through relation logged)"},
		{"SELECT * FROM app.t, app.outermost", "primary", "function audit is volatile (through relation outermost, relation logged)"},
		{"SELECT * FROM app.plain", "replica", ""},
		{"SELECT * FROM app.sessions", "primary", "(through relation sessions"},
		{"SELECT * FROM app.secret", "primary", "function audit is volatile (through a policy of relation secret)"},
		{"SELECT * FROM app.counter", "primary", "relation counter: a standby is up to 32 values ahead"},
	}
	for _, tt := range tests {
		awaitRoute(t, ctx, db, tt.query, tt.role, tt.reason)
		harness.Exec(t, ctx, db, tt.query)
	}
	pgtest.OK(t, c.Primary().Exec(ctx, "CHECKPOINT")) // the next read may need WAL that is not flushed yet
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	if got := harness.Value[bool](t, ctx, db, "SELECT pg_is_in_recovery() AND app.price(1) = 1"); !got {
		t.Error("a function that only reads was executed on the primary")
	}

	harness.Exec(t, ctx, db, "ALTER FUNCTION app.price(int) VOLATILE")
	if got := harness.Value[bool](t, ctx, db, "SELECT pg_is_in_recovery() AND app.price(1) = 1"); got {
		t.Error("a function was executed on a replica after this program had made it volatile")
	}
	awaitRoute(t, ctx, db, "SELECT app.price(1)", "primary", "function price is volatile")
	awaitRoute(t, ctx, db, "SELECT * FROM app.plain", "primary", "(through relation plain")
}

// awaitRoute waits until the driver sends a query to a node with that role. If reason is not empty,
// it must be the reason.
func awaitRoute(t *testing.T, ctx context.Context, db *sql.DB, query, role, reason string) {
	t.Helper()
	var route helios.Route
	err := wait.Until(ctx, 20*time.Millisecond, func() (bool, error) {
		var err error
		route, err = harness.ClusterOf(t, db).Explain(ctx, query)
		return route.Role == role && strings.Contains(route.Reason, reason), err
	})
	if err != nil {
		t.Errorf("%s: route %+v, want the %s because of %q: %v", query, route, role, reason, err)
	}
}
