package router

import (
	"database/sql"
	"strings"
	"testing"
)

func TestOnlyStateThatOutlastsItsTransactionNeedsASession(t *testing.T) {
	for want, texts := range map[bool][]string{
		false: {
			"SELECT set_config('a.b', '1', true), pg_advisory_xact_lock(1)",
			"SELECT set_config('a.b', mine(1, 2), 'on'), set_config('a.c', '', (TRUE)::boolean), set_config('a.d', '', CAST('t' AS bool))",
			"SELECT set_config('a.b', concat(" + strings.Repeat("1, ", maxLookahead) + "1), true)",
			"UPDATE t SET setseed = set_config('a.b', '1', true)",
			"SELECT lo_open(1, 262144)", "SELECT loread(0, 5), lowrite(0, ''), lo_lseek64(0, 0, 0), lo_close(0)",
			"SELECT * FROM pg_temp.x", `INSERT INTO "pg_temp".x VALUES (1)`, "DROP TABLE pg_temp.x", "COPY pg_temp.x FROM STDIN",
			"CREATE INDEX ON pg_temp.x (a)", "CREATE TABLE kept AS SELECT * FROM pg_temp.x", "SELECT * INTO kept FROM pg_temp.x",
			"CREATE TABLE temp AS TABLE pg_temp.x", "CREATE TABLE pg_temp.x (a int) ON COMMIT DROP",
			"SELECT pg_export_snapshot()", "SELECT inet_client_port(), pg_backend_pid()", "SELECT cursor_to_xml('c', 1, true, true, '')",
			"SELECT * FROM dblink('dbname=other', 'SELECT 1') t (a int)", "SELECT dblink_exec('dbname=other', 'DELETE FROM t')",
			"SELECT pg_create_logical_replication_slot('s', 'pgoutput')", "SELECT pg_create_physical_replication_slot('s', true, false)",
			"DECLARE c CURSOR FOR SELECT mine() FROM t FOR UPDATE", "DECLARE c CURSOR WITHOUT HOLD FOR SELECT nextval('s')",
			"SET SESSION TRANSACTION READ ONLY", "SET transaction_read_only = on", "SET LOCAL SESSION CHARACTERISTICS AS TRANSACTION READ ONLY",
			"PREPARE TRANSACTION 'x'", "DISCARD TEMP", "DEALLOCATE ALL", `SELECT U&"d\0061ta" FROM t`,
			"SELECT nextval('s'), currval('s')", "INSERT INTO t (path) VALUES (currval('s'))", "INSERT INTO t DEFAULT VALUES; SELECT lastval()",
		},
		true: {
			"SELECT set_config('a.b', '1', true), set_config('a.c', '1', false)", "SELECT set_config('a.b', 'true', t) FROM t",
			"SELECT set_config('a.b', '1', NOT true)", "SELECT set_config('a.b', '1', NULL)", "SELECT set_config('a.b', '1', $1)",
			"SELECT set_config('a.b', set_config('a.c', '1', false), true)", "SELECT set_config('a.b', '1', true), pg_advisory_lock(1)",
			"SELECT pg_catalog.setseed(0)", "SELECT dblink_connect('dbname=other')", `SELECT U&"sets\0065ed"(0)`, "SELECT pg_backup_start('x')",
			"CREATE TABLE pg_temp.x (a int)", "CREATE TABLE IF NOT EXISTS pg_temp.x AS TABLE t", "CREATE OR REPLACE TEMP VIEW v AS TABLE t",
			"CREATE FUNCTION pg_temp.f() RETURNS int RETURN 1", "SELECT 1 INTO pg_temp.x", "SELECT 1 INTO LOCAL TEMPORARY TABLE x",
			"CREATE TEMP TABLE x (a int) ON COMMIT DELETE ROWS", "CREATE TEMP TABLE x ON COMMIT DROP AS SELECT pg_advisory_lock(1)",
			"EXPLAIN ANALYZE CREATE TEMP TABLE x AS SELECT 1", "CREATE TABLE x AS EXECUTE p", "EXPLAIN EXECUTE p",
			"SELECT pg_create_logical_replication_slot('s', 'pgoutput', true)", "SELECT pg_create_physical_replication_slot('s', temporary => true)",
			"DECLARE c CURSOR FOR SELECT pg_advisory_lock(1)", "SET SESSION work_mem = 1", "LISTEN a", "LOAD 'x'", "PREPARE p AS SELECT 1", "DEALLOCATE p",
			"SELECT currval('s')", "SELECT lastval(); SELECT 1",
		},
	} {
		for _, text := range texts {
			if got := Classify(text).Is(NeedsSession); got != want {
				t.Errorf("Classify(%q).Is(NeedsSession) = %t, want %t", text, got, want)
			}
		}
	}
}

func TestArgumentsAndTheTransactionDecideWhetherASessionIsNeeded(t *testing.T) {
	const set = "SELECT set_config($1, $2, $3::bool)"
	for _, tt := range []struct {
		text       string
		args       []any
		inTx, want bool
	}{
		{text: set, args: []any{"a.b", "1", true}},
		{text: set, args: []any{"a.b", "1", new(true)}},
		{text: set, args: []any{"a.b", "1", "t"}},
		{text: set, args: []any{"a.b", "1", sql.NullBool{Bool: true, Valid: true}}},
		{text: set, args: []any{"a.b", "1", sql.NullBool{Bool: true}}, want: true},
		{text: set, args: []any{"a.b", true, false}, inTx: true, want: true},
		{text: set, args: []any{"a.b", "1", []byte("t")}, want: true},
		{text: set, args: []any{true}, want: true},
		{text: "SELECT currval('s')", inTx: true},
	} {
		if got := Classify(tt.text).NeedsSessionWith(tt.args, tt.inTx); got != tt.want {
			t.Errorf("Classify(%q).NeedsSessionWith(%v, %t) = %t, want %t", tt.text, tt.args, tt.inTx, got, tt.want)
		}
	}
}
