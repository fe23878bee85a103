package driver_test

import (
	"database/sql"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/router"
)

// serverQuestions are queries that each server answers for itself. In the test's cluster the
// primary and its replica have different answers.
var serverQuestions = []string{
	"SELECT count(*)::text FROM pg_locks WHERE locktype = 'advisory' AND objid = 42",
	`SELECT count(*)::text FROM "pg_catalog"."pg_locks" WHERE locktype = 'advisory'`,
	"SELECT count(*)::text FROM pg_class c, PG_LOCKS l WHERE l.relation = c.oid AND c.relname = 't'",
	"SELECT count(*)::text FROM pg_stat_activity WHERE application_name = 'holder'",
	"SELECT count(*)::text FROM pg_stat_replication",
	"SELECT (n_tup_ins > 0)::text FROM pg_stat_user_tables WHERE relname = 't'",
	"SELECT string_agg(gid, ',') FROM pg_prepared_xacts",
	"SELECT count(*)::text FROM pg_replication_slots",
	"SELECT array_agg(x)::text FROM pg_snapshot_xip(pg_current_snapshot()) x",
	"SELECT array_agg(x)::text FROM txid_snapshot_xip(txid_current_snapshot()) x",
	"SELECT last_value::text FROM s",
	`SELECT "last_value"::text FROM "s"`,
	"SELECT last_value::text FROM pg_sequences WHERE sequencename = 's'",
	"SELECT pg_sequence_last_value('s')::text",
	"SELECT pg_relation_size('unlogged')::text",
	"SELECT setting FROM pg_settings WHERE name = 'work_mem'",
	"SELECT current_setting('work_mem')",
	"SHOW work_mem",
}

// Queries about the server return the primary's answer.
func TestQuestionsAboutTheServerAreAnsweredByThePrimary(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Settings: map[string]string{"max_prepared_transactions": "5"}})
	ctx := pgtest.Context(t)
	primary := c.Primary().Conn(t)
	for _, text := range []string{
		"CREATE TABLE t (id serial)", "CREATE UNLOGGED TABLE unlogged AS SELECT 1 AS n", "CREATE SEQUENCE s",
		"SELECT nextval('s') FROM generate_series(1, 3)", "INSERT INTO t DEFAULT VALUES",
		"SELECT pg_create_physical_replication_slot('slot')",
		"BEGIN", "INSERT INTO t DEFAULT VALUES", "PREPARE TRANSACTION 'in doubt'",
	} {
		harness.PgxExec(t, ctx, primary, text)
	}
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	pgtest.OK(t, c.Configure(ctx, c.Nodes[1], map[string]string{"work_mem": "7MB"}))
	pgtest.OK(t, c.Nodes[1].Exec(ctx, "SELECT pg_reload_conf()"))
	holder := c.Primary().Conn(t)
	for _, text := range []string{"SET application_name = 'holder'", "BEGIN", "INSERT INTO t DEFAULT VALUES", "SELECT pg_advisory_xact_lock(42)"} {
		harness.PgxExec(t, ctx, holder, text)
	}
	pgtest.OK(t, c.Primary().Exec(ctx, "INSERT INTO t DEFAULT VALUES")) // a snapshot lists a running transaction only after a later one has ended
	db := open(t, c)
	pgtest.OK(t, db.PingContext(ctx))
	awaitRoles(t, harness.ClusterOf(t, db), c.Primary(), 1)
	for _, question := range serverQuestions {
		want := harness.ValueOf[*string](t, ctx, c.Primary(), question)
		if got := harness.Value[*string](t, ctx, db, question); want == nil || got == nil || *got != *want {
			t.Errorf("%s: got %s, want %s as on the primary", question, show(got), show(want))
		}
	}

	tx := beginTx(t, ctx, db, &sql.TxOptions{ReadOnly: true})
	defer tx.Rollback()
	if harness.Value[bool](t, ctx, tx, "SELECT pg_try_advisory_xact_lock_shared(42)") {
		t.Error("a read-only transaction got an advisory lock that another session holds")
	}
}

// show returns the text of s, or NULL.
func show(s *string) string {
	if s == nil {
		return "NULL"
	}
	return *s
}

// A program reads its session's backend PID, and uses it later to cancel a statement of the
// session.
func TestASessionStaysOnTheBackendWhosePIDItRead(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	db := open(t, c)
	ctx := pgtest.Context(t)
	pgtest.OK(t, db.PingContext(ctx))
	awaitRoles(t, harness.ClusterOf(t, db), c.Primary(), 1)
	s := conn(t, db)
	pid := harness.Value[int](t, ctx, s, "SELECT pg_backend_pid()")
	ended := make(chan error)
	go func() {
		_, err := s.ExecContext(ctx, "SELECT pg_sleep(600)")
		ended <- err
	}()
	harness.Await(t, "the backend to sleep", func() bool {
		return harness.Value[int](t, ctx, db, "SELECT count(*) FROM pg_stat_activity WHERE pid = $1 AND wait_event = 'PgSleep'", pid) == 1
	})
	if !harness.Value[bool](t, ctx, db, "SELECT pg_cancel_backend($1)", pid) {
		t.Error("pg_cancel_backend found no backend with the session's PID")
	}
	if err := <-ended; !isCancelled(err) {
		t.Errorf("the cancelled statement ended with %v, want 57014", err)
	}
}

func isCancelled(err error) bool {
	pgErr, ok := err.(*pgconn.PgError) //nolint:errorlint // the driver returns it unwrapped
	return ok && pgErr.Code == "57014"
}

// catalogHelper matches functions that only read the catalog. The views of information_schema call
// them.
var catalogHelper = regexp.MustCompile(`information_schema\._pg_\w+|nameconcatoid`)

// standbyView matches the views that are empty on a primary.
var standbyView = regexp.MustCompile(`^pg_catalog\.pg_stat_(wal_receiver|recovery_prefetch|database_conflicts)$`)

// The driver has a list of system views that it reads on any node. A view belongs on this list if
// the query that defines it can run on any node. The test finds views of new PostgreSQL versions
// that are missing on the list or do not belong there.
func TestSystemViewsAreClassifiedLikeTheirDefinitions(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	rows, err := c.Primary().Conn(t).Query(ctx, `SELECT n.nspname || '.' || c.relname, pg_get_viewdef(c.oid)
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE c.relkind = 'v' AND n.nspname IN ('pg_catalog', 'information_schema') ORDER BY 1`)
	pgtest.OK(t, err)
	defer rows.Close()
	for rows.Next() {
		var name, definition string
		pgtest.OK(t, rows.Scan(&name, &definition))
		view := router.Classify("SELECT * FROM " + name)
		inside := router.Classify(catalogHelper.ReplaceAllString(definition, "lower"))
		if anywhere := inside.Class == router.Read || standbyView.MatchString(name); (view.Class == router.Read) != anywhere {
			t.Errorf("%s is classified as %v (%s), its definition as %v (%s)", name, view.Class, view.Reason, inside.Class, inside.Reason)
		}
	}
	pgtest.OK(t, rows.Err())
}

// groupingSet matches texts in which cube or rollup is a keyword of GROUP BY and not a function.
var groupingSet = regexp.MustCompile(`GROUP BY (a, )?(cube|rollup)`)

// Applications can give a function the name of most SQL keywords. The driver must recognize the
// call of such a function wherever the server accepts it.
func TestAFunctionNamedLikeAKeywordIsRecognized(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	primary := c.Primary().Conn(t)
	words := harness.ValueOf[[]string](t, ctx, c.Primary(), `SELECT array_agg(word ORDER BY word) FROM pg_get_keywords()
		WHERE catcode IN ('U', 'T') AND word NOT IN (SELECT proname FROM pg_proc)`)
	harness.PgxExec(t, ctx, primary, "CREATE TABLE t (a int, b int)")
	calls := 0
	for _, word := range words {
		harness.PgxExec(t, ctx, primary, fmt.Sprintf("CREATE FUNCTION %s(int) RETURNS int LANGUAGE sql AS 'SELECT 1'", word))
		for _, pattern := range []string{
			"SELECT %s(1)", "SELECT a, %s(1) FROM t", "SELECT ALL %s(1)", "SELECT DISTINCT %s(1)", "SELECT DISTINCT ON (a) %s(1) FROM t",
			"SELECT (%s(1))", "SELECT 1 + %s(1)", "SELECT -%s(1)", "SELECT a FROM t WHERE %s(1) = 1", "SELECT a FROM t WHERE a = 1 AND %s(1) = 1",
			"SELECT a FROM t WHERE NOT %s(1) = 1", "SELECT a FROM t WHERE a = 1 OR %s(1) = 1", "SELECT a FROM t WHERE a IN (%s(1))",
			"SELECT a FROM t WHERE a BETWEEN %s(1) AND 2", "SELECT a FROM t WHERE a BETWEEN 1 AND %s(1)", "SELECT a FROM t WHERE a IS DISTINCT FROM %s(1)",
			"SELECT a FROM t ORDER BY %s(1)", "SELECT a FROM t ORDER BY a, %s(1)", "SELECT 1 FROM t GROUP BY %s(1)", "SELECT 1 FROM t GROUP BY a, %s(1)",
			"SELECT a FROM t GROUP BY a HAVING %s(1) = 1", "SELECT a FROM t LIMIT %s(1)", "SELECT a FROM t OFFSET %s(1)",
			"SELECT CASE WHEN true THEN %s(1) END", "SELECT CASE %s(1) WHEN 1 THEN 1 END", "SELECT CASE WHEN %s(1) = 1 THEN 1 ELSE 2 END", "SELECT CASE WHEN true THEN 1 ELSE %s(1) END",
			"SELECT * FROM %s(1)", "SELECT * FROM t, %s(1)", "SELECT * FROM t, LATERAL %s(1)", "SELECT * FROM t JOIN %s(1) x ON true", "SELECT * FROM t a JOIN t b ON %s(1) = 1",
			"SELECT * FROM ROWS FROM (%s(1))", "VALUES (%s(1))", "SELECT ARRAY[%s(1)]", "SELECT (ARRAY[1, 2])[%s(1)]", "SELECT ARRAY[1, %s(1)]",
			"SELECT sum(a) OVER (PARTITION BY %s(1)) FROM t", "SELECT sum(a) OVER (ORDER BY a ROWS %s(1) PRECEDING) FROM t",
			"SELECT sum(a) OVER (ORDER BY a ROWS BETWEEN %s(1) PRECEDING AND %s(1) FOLLOWING) FROM t",
			"SELECT count(*) FILTER (WHERE %s(1) = 1) FROM t", "SELECT string_agg('a', 'b' ORDER BY %s(1))",
			"SELECT * FROM t TABLESAMPLE system (%s(1))", "SELECT * FROM t TABLESAMPLE system (1) REPEATABLE (%s(1))", "SELECT extract(year FROM make_date(%s(1), 1, 1))",
			"SELECT substring('abc' FROM %s(1) FOR %s(1))", "SELECT 1 OPERATOR(pg_catalog.+) %s(1)", "SELECT a FROM t WHERE a = ANY (ARRAY[%s(1)])",
			"WITH x AS (SELECT %s(1)) SELECT * FROM x", "WITH x AS (SELECT 1) SELECT %s(1) FROM x", "SELECT 1 UNION SELECT %s(1)", "EXPLAIN SELECT %s(1)",
		} {
			text := strings.ReplaceAll(pattern, "%s", word)
			if _, err := primary.Prepare(ctx, "", text); err != nil || groupingSet.MatchString(text) {
				continue
			}
			calls++
			if s := router.Classify(text); s.Class == router.Read {
				t.Errorf("Classify(%q) = read, although it calls a function of the application", text)
			}
		}
	}
	t.Logf("%d calls of %d functions", calls, len(words))
	if calls < 20*len(words) {
		t.Errorf("the server accepted only %d calls of %d functions, want at least 20 of each", calls, len(words))
	}
}
