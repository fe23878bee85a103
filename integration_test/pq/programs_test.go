package pq_test

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/lib/pq"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

var copyIn, copyInSchema = pq.CopyIn, pq.CopyInSchema //nolint:staticcheck // deprecated, but many programs use them

var (
	allItems  = query("SELECT * FROM items ORDER BY id")
	heldLocks = query("SELECT objid FROM pg_locks WHERE locktype = 'advisory' AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) ORDER BY 1")
	intoItems = copyIn("items", "id", "name")

	// cleanUp gives the next story an empty database and a new session.
	cleanUp = []step{exec("ROLLBACK"), exec("DISCARD ALL"), exec("DELETE FROM parts; DELETE FROM items; DELETE FROM loaded; DELETE FROM noisy")}
)

// manyRows returns n rows for intoItems.
func manyRows(n, size int) (rows [][]any) {
	for i := range n {
		rows = append(rows, []any{i, strings.Repeat("x", size)})
	}
	return rows
}

// closedCopy sends a row, and closes the statement without the last Exec.
var closedCopy = step{"Copy and Close", func(ctx context.Context, c *client) string {
	stmt, err := c.tx.PrepareContext(ctx, intoItems)
	if err != nil {
		return showError(err)
	}
	return showResult(stmt.ExecContext(ctx, 1, "a")) + showRows(stmt.QueryContext(ctx)) + showResult(c.tx.ExecContext(ctx, "SELECT")) + showError(stmt.Close())
}}

var stories = map[string][]step{
	"constraints": {
		exec("INSERT INTO items (id) VALUES ($1)", 1), exec("INSERT INTO items (id) VALUES ($1)", 1), query("INSERT INTO items (id) VALUES (1) RETURNING id"),
		exec("INSERT INTO items VALUES (2, NULL)"), exec("UPDATE items SET n = $1", -1), prepared("INSERT INTO items (id) VALUES ($1)", 3),
	},
	"positions of errors": {
		exec("SELEC 1"), query("SELECT 1,\n\t'é', missing\nFROM items"), query("SELECT missing($1)", 1), exec("SELECT 1; SELECT missing"),
		exec("DO 'BEGIN PERFORM missing; END'"), query("SELECT 'x'::int"), query("SELECT $1::json", "{x"),
	},
	"all fields of an error": {exec(`DO $$BEGIN RAISE 'm' USING ERRCODE = 'AB123', DETAIL = 'd', HINT = 'h', SCHEMA = 's', TABLE = 't', COLUMN = 'c', DATATYPE = 'y', CONSTRAINT = 'k'; END$$`)},
	"deferred constraint": {
		exec("INSERT INTO parts VALUES (9)"), exec("INSERT INTO parts VALUES ($1)", 9), beginTx, exec("INSERT INTO parts VALUES (9)"), commit, query("TABLE parts"),
	},
	"deferred constraint after rows": {queryRow("INSERT INTO parts VALUES ($1) RETURNING item", 9), queryRow("INSERT INTO parts VALUES (9) RETURNING item")},
	"error in the middle of rows": {
		query("SELECT 6 / (3 - i) FROM generate_series(1, 5) i"), query("SELECT 6 / ($1 - i) FROM generate_series(1, 5) i", 1), query("SELECT 6 / ($1 - i) FROM generate_series(1, 5) i", 4),
		scan[int]("SELECT 6 / (3 - i) FROM generate_series(1, 5) i"), beginTx, query("SELECT 6 / (3 - i) FROM generate_series(1, 5) i"), commit,
	},
	"number of arguments":             {query("SELECT $1::int", 1, 2), query("SELECT $1::int, $2::int", 1), exec("SELECT 1", 1), prepared("SELECT $1::int"), query("SELECT $2::int", 1, 2)},
	"several statements and argument": {exec("SELECT $1::int; SELECT 2", 1), beginTx, query("SELECT $1::int; SELECT 2", 1), commit},
	"bad SQL in Prepare":              {prepared("SELEC"), prepared("SELECT * FROM missing"), prepared("SELECT 1; SELECT 2"), prepared("SELECT 1")},
	"bad Prepare begins a transaction": {
		beginTx, prepared("SELEC"), query("SELECT 1"), prepared("SELECT 1"), commit, beginReadOnly, prepared("SELEC"), query("SELECT 1"), commit,
		exec("SET work_mem = '5MB'"), beginTx, prepared("SELEC"), exec("INSERT INTO items (id) VALUES (1)"), commit, allItems,
	},
	"bad Prepare in a transaction": {beginTx, prepared("SELECT 1"), exec("INSERT INTO items (id) VALUES (1)"), prepared("SELEC"), prepared("SELECT 1"), commit, allItems},
	"bad Prepare after a savepoint": {
		beginTx, exec("SAVEPOINT a"), prepared("SELEC"), exec("ROLLBACK TO a"), allItems, commit,
		beginReadOnly, allItems, exec("SAVEPOINT a"), prepared("SELEC"), allItems, exec("ROLLBACK TO a"), allItems, commit,
	},
	"Prepare sees the transaction": {beginTx, exec("CREATE TABLE fresh (a int)"), prepared("INSERT INTO fresh VALUES ($1) RETURNING a", 1), rollback, prepared("TABLE fresh")},
	"changed columns": {
		exec("CREATE TABLE changing AS SELECT 1 AS a"), query("SELECT * FROM changing WHERE $1", true), exec("ALTER TABLE changing ALTER a TYPE text, ADD b bytea DEFAULT 'x'"),
		query("SELECT * FROM changing WHERE $1", true), exec("DROP TABLE changing"), query("SELECT * FROM changing WHERE $1", true),
	},
	"result sets":                {query("SELECT 1; SELECT 'a', now() IS NULL; SELECT 2 WHERE false; SELECT 3"), query("SELECT 1 WHERE false; SELECT 2"), query("SELECT; SELECT")},
	"result sets between writes": {query("INSERT INTO items (id) VALUES (1); TABLE items; UPDATE items SET n = 2; TABLE items; DELETE FROM items"), query("DELETE FROM items; DELETE FROM parts")},
	"error in a later result":    {query("SELECT 1; SELECT 1 / (id - id) FROM (VALUES (1), (2)) v (id); SELECT 3"), query("SELECT 1; SELECT missing")},
	"error after a write":        {query("INSERT INTO items (id) VALUES (1) RETURNING id; SELECT 1 / 0"), exec("INSERT INTO items (id) VALUES (1); SELECT 1 / 0"), allItems},
	"numbers of rows": {
		exec("INSERT INTO items (id) VALUES (1), (2); UPDATE items SET n = 1 WHERE id = 1"), exec("TABLE items"), exec("UPDATE items SET n = 2; SHOW work_mem"),
		exec("CREATE TEMP TABLE copied AS TABLE items"), query("UPDATE items SET n = 3"), exec("DELETE FROM items RETURNING id"), exec("VACUUM items"),
	},
	"empty statements":   {query(""), query(";"), query("-- nothing"), prepared(""), ping},
	"failed transaction": {beginTx, exec("INSERT INTO items (id) VALUES (1)"), exec("SELECT 1 / 0"), allItems, commit, beginTx, exec("SELEC"), allItems, commit, allItems},
	"first statement fails": {
		beginTx, exec("TABLE missing"), exec("SELEC"), exec("ROLLBACK TO a"), prepared("SELEC"), commit,
		beginReadOnly, query("TABLE missing"), query("SELEC"), exec("ROLLBACK TO a"), commit, allItems,
	},
	"savepoints": {
		beginTx, exec("INSERT INTO items (id) VALUES (1)"), exec("SAVEPOINT a"), exec("INSERT INTO items (id) VALUES (1)"), exec("RELEASE a"), exec("ROLLBACK TO a"),
		exec("INSERT INTO items (id) VALUES (2)"), commit, allItems, exec("SAVEPOINT a"),
	},
	"read-only transaction": {beginReadOnly, allItems, exec("DELETE FROM items"), commit, beginReadOnly, exec("DELETE FROM items"), rollback, beginReadOnly, commit},
	"isolation levels": {
		begin(sql.TxOptions{Isolation: sql.LevelSerializable, ReadOnly: true}), query("SHOW transaction_isolation"), commit,
		begin(sql.TxOptions{Isolation: sql.LevelRepeatableRead}), query("SHOW transaction_isolation"), commit,
		begin(sql.TxOptions{Isolation: sql.LevelLinearizable}), rollback, begin(sql.TxOptions{Isolation: sql.LevelSnapshot}), rollback,
	},
	"cursor": {beginTx, exec("DECLARE c CURSOR WITH HOLD FOR SELECT i, '\\x01'::bytea FROM generate_series(1, 5) i"), query("FETCH 2 c"), exec("MOVE 1 c"), commit, query("FETCH ALL c"), exec("CLOSE c")},

	"COPY":                    {beginTx, copyRows(intoItems, []any{1, "a\tb\\\n"}, []any{2, `\N`}), copyRows(copyInSchema("public", "items", "id")), commit, allItems},
	"COPY ended by Close":     {beginTx, closedCopy, commit, allItems},
	"COPY rolled back":        {beginTx, closedCopy, rollback, allItems},
	"COPY outside":            {copyRows(intoItems, []any{1, "a"}), allItems},
	"COPY of a missing table": {beginTx, copyRows(copyIn("missing", "a")), commit, beginTx, copyRows("COPY items FROM STDIN oops oops"), commit},
	"COPY of bad rows":        {beginTx, copyRows(intoItems, []any{"x", "a"}), commit, beginTx, copyRows(intoItems, []any{1}), allItems, rollback, beginTx, copyRows(intoItems, []any{1, "a"}, []any{1, "b"}), commit},
	"COPY and a savepoint":    {beginTx, exec("SAVEPOINT a"), copyRows(intoItems, []any{1, nil}), exec("ROLLBACK TO a"), copyRows(intoItems, []any{1, "a"}), commit, allItems},
	"COPY fails early":        {beginTx, copyRows(intoItems, slices.Concat([][]any{{"x", "a"}}, manyRows(20_000, 200))...), commit, allItems},
	"COPY is large":           {beginTx, copyRows(intoItems, manyRows(20_000, 200)...), commit, query("SELECT count(*), sum(length(name)) FROM items")},
	"COPY with notices":       {beginTx, copyRows("COPY noisy FROM STDIN", slices.Repeat([][]any{{strings.Repeat("x", 20_000)}}, 1000)...), commit, query("SELECT count(*) FROM noisy")},
	"COPY in other forms":     {beginTx, copyRows("/* c */ copy items (id) from stdin (format csv)", []any{1}), copyRows("COPY items FROM STDIN (FORMAT binary)"), commit, beginTx, copyRows("COPY items TO STDOUT"), rollback},
	"COPY is read-only":       {beginReadOnly, copyRows(intoItems, []any{1, "a"}), commit, beginTx, exec("SELEC"), copyRows(intoItems, []any{1, "a"}), commit},
	"COPY of a temporary one": {exec("CREATE TEMP TABLE staged (a int)"), beginTx, copyRows(copyIn("staged", "a"), []any{1}), commit, query("TABLE staged")},

	"SET":                    {exec("SET work_mem = '7MB'"), query("SELECT current_setting('work_mem')"), beginReadOnly, query("SHOW work_mem"), commit, exec("RESET work_mem"), query("SHOW work_mem")},
	"SET in a transaction":   {beginTx, exec("SET work_mem = '7MB'"), commit, query("SHOW work_mem"), beginTx, exec("SET work_mem = '8MB'"), rollback, query("SHOW work_mem")},
	"SET when read-only":     {beginReadOnly, exec("SET work_mem = '7MB'"), allItems, commit, query("SHOW work_mem")},
	"search_path":            {allItems, exec("SET search_path = pg_catalog"), allItems, prepared("TABLE items"), exec("RESET search_path"), allItems},
	"role":                   {exec("SET ROLE pg_monitor"), query("SELECT current_user"), allItems, exec("RESET ROLE"), query("SELECT current_user")},
	"custom setting":         {exec("SET app.tenant = 'a'"), query("SELECT current_setting('app.tenant')"), query("SELECT set_config($1, $2, false)", "app.tenant", "b"), query("SHOW app.tenant")},
	"setting of a function":  {query("SELECT tenant('c')"), query("SELECT current_setting('app.tenant')")},
	"setting of a DO block":  {exec("DO $$BEGIN SET app.tenant = 'd'; END$$"), query("SELECT current_setting('app.tenant')")},
	"temporary table":        {exec("CREATE TEMP TABLE items (a text)"), exec("INSERT INTO items VALUES ($1)", "x"), query("TABLE items"), prepared("SELECT a FROM items"), exec("DROP TABLE items"), query("TABLE items")},
	"advisory locks":         {exec("SELECT pg_advisory_lock(42)"), heldLocks, allItems, query("SELECT pg_try_advisory_lock($1)", 43), query("SELECT pg_advisory_unlock(42)"), heldLocks, exec("SELECT pg_advisory_unlock_all()"), heldLocks},
	"lock of a failed block": {beginTx, exec("SELECT pg_advisory_lock(44)"), exec("SELECT 1 / 0"), rollback, heldLocks},
	"PREPARE":                {exec("PREPARE p (int) AS SELECT $1 + 1"), query("EXECUTE p (1)"), exec("PREPARE p AS SELECT"), exec("DEALLOCATE p"), query("EXECUTE p (1)"), exec("DEALLOCATE ALL"), allItems},
	"LISTEN":                 {exec("LISTEN a"), exec("NOTIFY a"), query("SELECT pg_listening_channels()")},
	"BEGIN by Exec": {
		exec("BEGIN"), exec("INSERT INTO items (id) VALUES (1)"), allItems, exec("ROLLBACK"), allItems,
		exec("BEGIN"), exec("SELEC"), allItems, exec("COMMIT"), exec("BEGIN; INSERT INTO items (id) VALUES (2)"), exec("COMMIT"), allItems,
	},
	"lastval": {
		exec("INSERT INTO numbered (name) VALUES ('a')"), query("SELECT lastval()"), exec("INSERT INTO numbered (name) VALUES ('b')"), allItems, query("SELECT lastval()"),
		beginTx, exec("INSERT INTO numbered (name) VALUES ('c')"), commit, query("SELECT currval('numbered_id_seq')"), query("SELECT nextval('numbered_id_seq')"), query("SELECT lastval()"),
	},
}

func TestPQStoriesEndAsWithLibPQ(t *testing.T) {
	tier.CI(t)
	c := newComparison(t)
	p := c.pair(t, "helios-pq")
	awaitReplica(t, p.got.db)
	p.tellStories(t)
}

func TestPQStoriesEndAsWithLibPQOnOneServer(t *testing.T) {
	tier.Nightly(t)
	c := newComparison(t)
	c.pairOn(t, c.Nodes[:1], "helios-pq").tellStories(t)
}

func (p *pair) tellStories(t *testing.T) {
	t.Helper()
	for _, name := range slices.Sorted(maps.Keys(stories)) {
		t.Run(name, func(t *testing.T) {
			p.same(t, stories[name]...)
			p.eachSame(t, cleanUp...)
			p.reconnect()
		})
	}
}

func TestPQIntendedDifferences(t *testing.T) {
	tier.CI(t)
	p, ctx := newComparison(t).pair(t, "helios-pq"), pgtest.Context(t)
	for _, tc := range []struct {
		name string
		step step
		want string // beginning of the result
	}{
		{"an empty statement has a number of rows", exec(""), "0 rows, ok"},
		{"a missing argument is found by the driver", query("SELECT $1::int"), "Query: error of the client"},
		{"a write has no rows before it has committed", query("INSERT INTO parts VALUES (9) RETURNING item"), "Query: pq: insert or update"},
	} {
		got, other := tc.step.run(ctx, &p.got), tc.step.run(ctx, &p.want)
		if !strings.HasPrefix(got, tc.want) || got == other {
			t.Errorf("%s: got %s, want %s, and another result than that of lib/pq", tc.name, got, tc.want)
		}
	}
	if harness.Major >= 15 {
		merge := exec("MERGE INTO items USING (VALUES (1)) v (i) ON id = i WHEN NOT MATCHED THEN INSERT VALUES (i)")
		if got := merge.run(ctx, &p.got); !strings.HasPrefix(got, "1 rows") {
			t.Errorf("MERGE = %s, want 1 row", got)
		}
	}
}

// statement returns a random step that may run inside or outside a transaction.
func (r chooser) statement() step {
	id, send := r.IntN(8), pick(r, exec, query, prepared)
	switch r.IntN(14) {
	case 0, 1:
		return send("INSERT INTO items VALUES ($1, $2, $3) ON CONFLICT (id) DO UPDATE SET name = excluded.name RETURNING *", id, r.text(), r.IntN(9))
	case 2:
		return exec("DELETE FROM items WHERE id = ANY($1)", pq.Array([]int{id, r.IntN(8)}))
	case 3:
		return pick(r, exec("INSERT INTO parts VALUES ($1)", id), exec("DELETE FROM parts"))
	case 4:
		return pick(r, prepared("SELECT missing"), exec("SELEC"), query("SELECT 1 / ($1 - id) FROM (TABLE items ORDER BY id) i", id))
	case 5:
		return pick(r, exec("SET timezone = '"+pick(r, zones...)+"'"), exec("RESET ALL"), exec("SET LOCAL timezone = 'Asia/Tokyo'"))
	case 6:
		return pick(r, exec("CREATE TEMP TABLE scratch AS SELECT 1 AS a"), exec("DROP TABLE scratch"), send("TABLE scratch"))
	case 7:
		return pick(r, send("SELECT pg_try_advisory_lock($1)", id), exec("SELECT pg_advisory_unlock_all()"), heldLocks)
	case 8:
		return pick(r, exec("PREPARE p AS TABLE items ORDER BY id"), query("EXECUTE p"), exec("DEALLOCATE p"))
	case 9:
		return r.valueStep()
	case 10:
		return query("SELECT $1::timestamptz", r.time())
	case 11:
		return query("SELECT count(*), md5(string_agg(l::text, '' ORDER BY i)) FROM loaded l")
	default:
		return allItems
	}
}

// transaction returns the steps of a random transaction.
func (r chooser) transaction() []step {
	steps, end := []step{beginTx}, pick(r, commit, commit, rollback)
	byExec := r.IntN(5) == 0
	if byExec {
		steps, end = []step{exec("BEGIN")}, exec(pick(r, "COMMIT", "ROLLBACK"))
	}
	for range r.IntN(6) {
		switch kind := r.IntN(6); {
		case kind == 0:
			steps = append(steps, exec("SAVEPOINT s"), r.statement(), exec(pick(r, "ROLLBACK TO s", "RELEASE s")))
		case kind == 1 && !byExec:
			row := []any{r.Int64(), r.NormFloat64(), r.IntN(2) == 0, r.text(), r.bytes(), r.time(), []int{r.IntN(9)}}
			row[1+r.IntN(6)] = pick[any](r, nil, nil, (*int)(nil), "?")
			// A failed COPY undoes the setting, and the server reports that. lib/pq 1.12 then gives up its
			// connection (resploop in copy.go), which helios does not imitate.
			if !slices.ContainsFunc(steps, func(s step) bool { return strings.Contains(s.name, "timezone") }) {
				steps = append(steps, copyRows("COPY loaded FROM STDIN", row))
			}
		default:
			steps = append(steps, r.statement())
		}
	}
	return append(steps, end)
}

func TestPQRandomProgramsEndAsWithLibPQ(t *testing.T) {
	tier.CI(t)
	c, r := newComparison(t), newChooser(t)
	p := c.pair(t, "helios-pq")
	awaitReplica(t, p.got.db)
	for n := range rounds(10) {
		var steps []step
		for range 60 {
			switch r.IntN(6) {
			case 0:
				steps = append(steps, r.transaction()...)
			case 1:
				steps = append(steps, beginReadOnly, r.valueStep(), allItems, pick(r, allItems, prepared("SELEC"), exec("DELETE FROM items")), pick(r, commit, rollback))
			default:
				steps = append(steps, r.statement())
			}
		}
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			p.same(t, steps...)
			p.eachSame(t, cleanUp...)
			p.reconnect()
		})
	}
}

func TestPQRefusedLoginsAreErrorsOfLibPQ(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	c := pgtest.New(t, pgtest.Options{Replicas: 1, TLS: true})
	for name, change := range map[string]string{"wrong password": "password=wrong", "unknown user": "user=nobody", "missing database": "dbname=missing"} {
		t.Run(name, func(t *testing.T) {
			key, value, _ := strings.Cut(change, "=")
			with := func(dsn string) string {
				text, err := pq.ParseURL(forPQ(dsn)) //nolint:staticcheck // keywords allow to repeat a key
				pgtest.OK(t, err)
				return fmt.Sprintf("%s %s=%s", text, key, value)
			}
			for _, dsn := range []string{with(c.Primary().DSN()), c.DSN(change)} {
				p := &pair{want: client{db: openAs(t, "postgres", with(c.Primary().DSN()))}, got: client{db: openAs(t, "helios-pq", dsn)}}
				if got := ping.run(pgtest.Context(t), &p.got); !strings.HasPrefix(got, "pq: ") {
					t.Errorf("Ping = %s, want an error of the server", got)
				}
				for _, s := range []step{query("SELECT 1"), exec("DELETE FROM items"), prepared("SELECT 1")} {
					got, want := s.run(pgtest.Context(t), &p.got), s.run(pgtest.Context(t), &p.want)
					if got != want {
						t.Errorf("%s\n   got %s\n  want %s", s.name, got, want)
					}
				}
			}
		})
	}
}
