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

// lockingObjects are casts, domains and an operator class that take an advisory lock.
const lockingObjects = `
CREATE FUNCTION grab() RETURNS bool STABLE LANGUAGE plpgsql AS 'BEGIN RETURN pg_try_advisory_xact_lock(1); END';
CREATE TYPE job AS ENUM ('a'); CREATE TABLE jobs (j job); CREATE TABLE job_lists (js job[]); CREATE VIEW job_view AS SELECT 'a'::job AS j;
CREATE FUNCTION got(job) RETURNS bool STABLE LANGUAGE sql AS 'SELECT grab()'; CREATE CAST (job AS bool) WITH FUNCTION got(job) AS IMPLICIT;
CREATE TYPE task AS ENUM ('a'); CREATE TABLE tasks (t task);
CREATE FUNCTION got(task[]) RETURNS int STABLE LANGUAGE sql AS 'SELECT grab()::int'; CREATE CAST (task[] AS int) WITH FUNCTION got(task[]);
CREATE TABLE whole (i int);
CREATE FUNCTION got(whole) RETURNS bool STABLE LANGUAGE sql AS 'SELECT grab()'; CREATE CAST (whole AS bool) WITH FUNCTION got(whole) AS ASSIGNMENT;
CREATE DOMAIN held AS int CHECK (grab()); CREATE TABLE holders (h held); CREATE TYPE holder AS (h held);
CREATE TYPE span AS RANGE (subtype = held); CREATE TABLE spans (s span);
CREATE VIEW listed AS SELECT 1 FROM json_to_record('{"h": 1}') AS r (h held);
CREATE VIEW populated AS SELECT json_populate_record(NULL::holder, '{"h": 1}') IS NULL;
CREATE FUNCTION copied() RETURNS int STABLE LANGUAGE plpgsql AS 'DECLARE x public.holders.h%TYPE := 1; BEGIN RETURN x; END';
CREATE TYPE rank AS (i int); CREATE TABLE ranks (r rank);
CREATE FUNCTION compare(rank, rank) RETURNS int STABLE LANGUAGE sql AS 'SELECT grab()::int';
CREATE OPERATOR CLASS ranking DEFAULT FOR TYPE rank USING btree AS FUNCTION 1 compare(rank, rank);`

// harmlessObjects are like those of many applications. Their functions are volatile, because that is the default.
const harmlessObjects = `
CREATE EXTENSION citext; CREATE EXTENSION hstore;
CREATE FUNCTION is_mail(citext) RETURNS bool LANGUAGE plpgsql AS $$ BEGIN RETURN $1 ~ '@' AND length($1) < 99; END $$;
CREATE DOMAIN mail AS citext CHECK (is_mail(VALUE));
CREATE SEQUENCE ids; CREATE DOMAIN id AS bigint DEFAULT nextval('ids') CHECK (VALUE > 0);
CREATE TYPE mood AS ENUM ('ok');
CREATE FUNCTION score(mood) RETURNS int LANGUAGE sql AS 'SELECT 1'; CREATE CAST (mood AS int) WITH FUNCTION score(mood) AS IMPLICIT;
CREATE CAST (varchar AS mood) WITH INOUT AS IMPLICIT;
CREATE FUNCTION digits(int) RETURNS text LANGUAGE sql AS 'SELECT textin(int4out($1))'; CREATE CAST (int AS text) WITH FUNCTION digits(int) AS IMPLICIT;
CREATE TABLE people (id id, mail mail, name citext, tags hstore, mood mood);`

// PostgreSQL calls the functions of casts and domains although the text of a query does not name them.
func TestCallsThatATextDoesNotNameRunOnThePrimary(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	ctx := pgtest.Context(t)
	var tenants strings.Builder
	for i := range 101 {
		fmt.Fprintf(&tenants, "CREATE SCHEMA t%d; CREATE TABLE t%[1]d.own (j job);", i)
	}
	pgtest.OK(t, c.Primary().Exec(ctx, harmlessObjects+lockingObjects+tenants.String()))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	db := open(t, c)
	for _, query := range []string{
		"SELECT * FROM people WHERE name = 'a' AND tags ? 'b' AND mood + 1 = 2", "SELECT 'a'::citext, 'a=>b'::hstore", "SELECT 1, 2",
		"SELECT * FROM json_to_record('{}') AS r (held int, jobs text)",
	} {
		awaitRoute(t, ctx, db, query, "replica", "")
	}
	for _, query := range []string{
		"SELECT NOT j FROM jobs", "SELECT NOT js[1] FROM job_lists", "SELECT NOT j FROM job_view", "SELECT ARRAY[t]::int FROM tasks", "SELECT 1 FROM whole w WHERE w",
		`SELECT * FROM json_to_record('{"h": 1}') AS r (h held)`, `SELECT * FROM json_to_record('{"h": 1}') r (i int, "update" public.held[])`,
		`SELECT * FROM ROWS FROM (json_to_record('{"h": 1}') AS (h held))`, `SELECT * FROM xmltable('/a' PASSING '<a>1</a>' COLUMNS h held PATH '.')`,
		`SELECT json_populate_record(NULL::holders, '{"h": 1}')`, `SELECT json_populate_record(r, '{"h": 1}') FROM holders r`,
		"SELECT 1 FROM spans WHERE s && '[1,2]'", "SELECT * FROM listed", "SELECT * FROM populated", "SELECT copied()", "SELECT * FROM ranks ORDER BY r",
	} {
		awaitRoute(t, ctx, db, query, "primary", "(through ")
	}

	tx := beginTx(t, ctx, db, &sql.TxOptions{ReadOnly: true})
	harness.Exec(t, ctx, tx, "SET LOCAL search_path = t100, public")
	if harness.Value[bool](t, ctx, tx, "SELECT pg_is_in_recovery() FROM (SELECT bool_and(j) FROM own) o") {
		t.Error("a replica has executed the cast of a tenant's column")
	}
	pgtest.OK(t, tx.Rollback())
	harness.Value[int](t, ctx, db, "SELECT count(*) FROM people") // it finds the position of what the transaction has shown

	// Every statement may have values of built-in types.
	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE FUNCTION got(bigint) RETURNS bool STABLE LANGUAGE sql AS 'SELECT grab()';
		CREATE CAST (bigint AS bool) WITH FUNCTION got(bigint) AS IMPLICIT`))
	for _, query := range []string{"SELECT NOT count(*) FROM people", "VALUES (true), (5000000000)"} {
		awaitRoute(t, ctx, db, query, "primary", "(through a cast between built-in types")
	}
	pgtest.OK(t, c.Primary().Exec(ctx, "DROP CAST (bigint AS bool)"))
	awaitRoute(t, ctx, db, "SELECT count(*) FROM people", "replica", "")
}
