package advise

import (
	"fmt"
	"strings"
	"testing"
)

func TestTransactionsDecideWhereStatementsRun(t *testing.T) {
	const (
		readOnly   = "begin the transaction with sql.TxOptions{ReadOnly: true}"
		before     = "execute it before the transaction, unless it needs its changes or locks"
		repeatable = "use sql.TxOptions{Isolation: sql.LevelRepeatableRead, ReadOnly: true}"
	)
	for name, tt := range map[string]struct {
		statements string // separated by semicolons
		replica    int    // number of them that replicas answer
		remedies   string // of the others, separated by line breaks
	}{
		"only reads":                      {"BEGIN; SELECT 1; SELECT 2; COMMIT; SELECT 3", 1, "2 " + readOnly},
		"only reads and a local setting":  {"BEGIN; SET LOCAL work_mem = '8MB'; SELECT 1; END", 0, "1 " + readOnly + "\n1 " + readOnly},
		"a write":                         {"BEGIN; SELECT 1; DELETE FROM t; ROLLBACK", 0, "1 \n1 " + before},
		"a savepoint":                     {"BEGIN; SAVEPOINT s; DELETE FROM t; ROLLBACK TO SAVEPOINT s; SELECT 1; COMMIT; SELECT 2", 1, "1 \n1 " + before},
		"read-only":                       {"BEGIN READ ONLY; SELECT 1; SELECT f(); COMMIT; SELECT f()", 2, "1 if the function only reads, declare it STABLE or add it to read_functions"},
		"read-only later":                 {"START TRANSACTION; SET TRANSACTION READ ONLY; SELECT 1; COMMIT", 1, ""},
		"read-only with a local setting":  {"BEGIN READ ONLY; SET LOCAL work_mem = '8MB'; SELECT 1; COMMIT", 2, ""},
		"read-only, first on the primary": {"BEGIN READ ONLY; SHOW work_mem; SELECT 1; COMMIT", 0, "1 let the transaction begin with a read\n1 if the replica's own answer will do, use a read-only transaction and helios.Replica(ctx)"},
		"read-only, a lock":               {"BEGIN READ ONLY; SELECT 1; SELECT pg_advisory_xact_lock(1); COMMIT", 1, "1 "},
		"serializable":                    {"BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY; SELECT 1; COMMIT", 0, "1 " + repeatable},
		"no end":                          {"BEGIN; SELECT 1", 0, "1 " + readOnly},
		"a prepared transaction":          {"BEGIN; DELETE FROM t; PREPARE TRANSACTION 'x'; SELECT 1; COMMIT PREPARED 'x'", 1, "1 "},
		"alone in its transaction":        {"BEGIN; SELECT f(); COMMIT", 0, "1 if the function only reads, declare it STABLE or add it to read_functions"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newRouteCounts()
			for sql := range strings.SplitSeq(tt.statements, ";") {
				w.add("4711", "", sql)
				w.add("4712", "", "-- another session")
			}
			w.finish()
			var remedies []string
			for _, f := range w.findings {
				remedies = append(remedies, fmt.Sprintf("%d %s", f.Count, f.Remedy))
			}
			if got := strings.Join(remedies, "\n"); w.replica != tt.replica || got != tt.remedies {
				t.Errorf("%s\n%d on replicas, remedies\n%s\nwant %d and\n%s", tt.statements, w.replica, got, tt.replica, tt.remedies)
			}
		})
	}
}

func TestTextsWithSeveralStatementsBeginAndEndTransactions(t *testing.T) {
	w := newRouteCounts()
	for _, sql := range []string{"SET work_mem = '8MB'; BEGIN", "SELECT 1", "SELECT 2; COMMIT", "SELECT 3"} {
		w.add("4711", "", sql)
	}
	w.finish()
	if w.statements != 4 || w.replica != 1 {
		t.Errorf("replicas answer %d of %d statements, want 1 of 4", w.replica, w.statements)
	}
}

func TestRemedies(t *testing.T) {
	for sql, want := range map[string]string{
		"INSERT INTO t VALUES (1)":              "",
		"SELECT nextval('s')":                   "",
		"/* helios:primary */ SELECT 1":         "if older data will do, remove the hint for the primary",
		"SELECT f(), g()":                       "if the function only reads, declare it STABLE or add it to read_functions",
		"SELECT * FROM pg_stat_activity":        "if the replica's own answer will do, pass helios.OnReplica",
		"SELECT 1 FROM t FOR SHARE":             "if no write needs the lock, leave out FOR SHARE",
		"SELECT 1 FROM t FOR NO KEY UPDATE":     "if no write needs the lock, leave out FOR UPDATE",
		"SET search_path = shop":                "put the setting into the connection string",
		"SELECT set_config('a.b', 'c', true)":   "execute it in a read-only transaction",
		"DECLARE c CURSOR FOR SELECT 1":         "execute it in a read-only transaction",
		"DISCARD ALL":                           "leave it out: the driver resets connections",
		"PREPARE p AS SELECT 1":                 "execute the query itself: the driver prepares it",
		"SELECT 1; DELETE FROM t":               "execute the statements one by one",
		"DELETE FROM t; DELETE FROM u":          "",
		"SELECT 'a":                             "correct the text: PostgreSQL refuses it",
		"CREATE TEMP TABLE x AS SELECT 1":       "",
		"LISTEN x":                              "",
		"SELECT pg_advisory_lock(1)":            "",
		"WITH x AS (DELETE FROM t) SELECT f(1)": "",
	} {
		w := newRouteCounts()
		w.add("", "", sql)
		if len(w.findings) != 1 || w.findings[0].Remedy != want {
			t.Errorf("findings for %q: %+v, want the remedy %q", sql, w.findings, want)
		}
	}
}
