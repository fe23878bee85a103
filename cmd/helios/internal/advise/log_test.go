package advise

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestLogMessagesContainStatements(t *testing.T) {
	for text, want := range map[string]string{
		"statement: SELECT 1":                                    "SELECT 1",
		"execute <unnamed>: SELECT 1":                            "SELECT 1",
		"execute p/C_1: SELECT ': '":                             "SELECT ': '",
		"duration: 0.140 ms  statement: SELECT 1":                "SELECT 1",
		"duration: 0.140 ms  execute p: SELECT 1":                "SELECT 1",
		"duration: 0.140 ms  parse p: SELECT 1":                  "",
		"duration: 0.140 ms  bind p: SELECT 1":                   "",
		"duration: 0.140 ms  execute fetch from p/C_1: SELECT 1": "",
		"duration: 0.140 ms":                                     "",
		"checkpoint starting: time":                              "",
	} {
		if got, ok := (logMessage{text: text}).statement(); got != want || ok != (want != "") {
			t.Errorf("statement of %q = %q, %v, want %q", text, got, ok, want)
		}
	}
}

func TestPrefixesContainTheSession(t *testing.T) {
	for prefix, want := range map[string]string{
		"2026-12-23 04:39:16.978 UTC [22746] ":                       "22746",         // %m [%p]
		"2026-12-23 04:39:16 UTC [22746]: [5-1] user=app,db=shop ":   "22746",         // %t [%p]: [%l-1] user=%u,db=%d
		"2026-12-23 04:39:16 UTC:127.0.0.1(38258):app@shop:[22595]:": "22595",         // %t:%r:%u@%d:[%p]:
		"2026-12-23 04:39:16 UTC-6b2b5074.58da-":                     "6b2b5074.58da", // %t-%c-
		"1798000756.978 pid=22746 ":                                  "22746",         // %n pid=%p
		"2026-12-23 04:39:16.978 UTC app@shop ":                      "",
		"":                                                           "",
	} {
		entry := prefix + "LOG:  statement: SELECT 1\n"
		if m, ok := parseStderr(entry, &linePrefix{}); !ok || m.session != want || m.text != "statement: SELECT 1" {
			t.Errorf("parseStderr(%q) = %+v, %v, want the session %q", entry, m, ok, want)
		}
	}
}

func TestOnlyMessagesOfLevelLogCount(t *testing.T) {
	for _, entry := range []string{
		"[1] ERROR:  LOG:  statement: SELECT 1\n", "[1] STATEMENT:  SELECT 'LOG:  statement: x'\n", "\tLOG of yesterday\n", "LOG: \n", "",
	} {
		if m, ok := parseStderr(entry, &linePrefix{}); ok {
			t.Errorf("parseStderr(%q) = %+v, want no message", entry, m)
		}
	}
}

// A log is read piece by piece, and equal statements need no more memory.
func TestLogsAreStreamed(t *testing.T) {
	lines := tier.Size(2000, 20_000)
	line := "2026-12-23 04:39:16.978 UTC [22746] LOG:  statement: DELETE FROM t WHERE a = '" + strings.Repeat("x", 100) + "'\n"
	w := newRouteCounts()
	must.OK(t, w.addLog(strings.NewReader(strings.Repeat(line, lines))))
	if len(w.findings) != 1 || w.findings[0].Count != lines {
		t.Errorf("findings %+v, want one with %d statements", w.findings, lines)
	}
}

// FuzzLogFormats checks that a message is read correctly from a log in each format.
func FuzzLogFormats(f *testing.F) {
	for _, text := range []string{"SELECT 1", "SELECT a\n\n\tFROM t", `SELECT "a,b", 'c'`, "2026-12-23 04:39:16.978 UTC,", "LOG:  \n", "{\"timestamp\":"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, sql string) {
		if !utf8.ValidString(sql) || strings.ContainsAny(sql, "\r\x00") || sql != strings.TrimSpace(sql) || sql == "" {
			return
		}
		for line := range strings.Lines(sql) {
			if csvBegin.MatchString(line) {
				return // in a csvlog, this line looks like the start of an entry
			}
		}
		const at, session = "2026-12-23 04:39:16.978 UTC", "6b2b5074.58da"
		text := "statement: " + sql
		var table bytes.Buffer
		w := csv.NewWriter(&table)
		must.OK(t, w.Write([]string{at, "", "", "7", "", session, "1", "", at, "", "0", "LOG", "00000", text}))
		w.Flush()
		object, err := json.Marshal(map[string]any{"error_severity": "LOG", "message": text, "session_id": session})
		must.OK(t, err)
		for name, log := range map[string]string{
			"stderr":  fmt.Sprintf("%s [%s] LOG:  %s\n", at, session, strings.ReplaceAll(text, "\n", "\n\t")),
			"csvlog":  table.String(),
			"jsonlog": `{"timestamp":"` + at + `",` + string(object[1:]) + "\n",
		} {
			var got []logMessage
			for m, err := range logMessages(strings.NewReader(log), &linePrefix{}) {
				must.OK(t, err)
				got = append(got, m)
			}
			if len(got) != 1 || got[0].session != session || got[0].text != text {
				t.Errorf("%s: messages of %q = %+v, want %q of %s", name, log, got, text, session)
			}
		}
	})
}

// FuzzRouteFiles checks that the command reads or refuses any text as a log and as an SQL file.
// The output must not contain characters that control the terminal.
func FuzzRouteFiles(f *testing.F) {
	f.Add("[1] LOG:  statement: DELETE FROM \"\x1b[2J\"\n\t\x07")
	f.Add("-- name: \x1b[2J\nDELETE FROM t; \\c x\n; BEGIN; SELECT 1;\xff")
	f.Add(`{"timestamp":"","error_severity":"LOG","message":"statement: COMMIT; \u202e"}`)
	f.Add("2026-12-23 04:39:16.978 UTC,,,1,,6b.1,1,\"")
	for _, sample := range samples(f) {
		f.Add(sample.content)
	}
	f.Fuzz(func(t *testing.T, text string) {
		w := newRouteCounts()
		w.addLog(strings.NewReader(text))
		w.addSQLFile("x.sql", strings.NewReader(text))
		if w.empty() {
			return
		}
		for _, asJSON := range []bool{false, true} {
			var out strings.Builder
			must.OK(t, w.report(&out, asJSON))
			if strings.ContainsFunc(out.String(), func(r rune) bool { return r != '\n' && !asJSON && cli.Printable(string(r)) != string(r) }) || (asJSON && !json.Valid([]byte(out.String()))) {
				t.Errorf("report of %q: %q", text, out.String())
			}
		}
	})
}

// sqlc needs no semicolons between queries, because each begins with its name.
func TestNamesSeparateQueries(t *testing.T) {
	w := newRouteCounts()
	w.addSQLFile("x.sql", strings.NewReader(`-- Queries of the shop
-- name: GetUser :one
SELECT * FROM users WHERE id = $1

-- name: RemoveUser :exec
-- It also removes the orders.
DELETE FROM users WHERE id = $1;
/* name: ListUsers :many */
SELECT ';' FROM users -- name: not a query
`))
	if len(w.findings) != 1 || w.statements != 3 || w.replica != 2 || w.findings[0].Name != "RemoveUser" {
		t.Errorf("%d of %d statements on replicas, findings %+v; want 2 of 3, and RemoveUser", w.replica, w.statements, w.findings)
	}
}
