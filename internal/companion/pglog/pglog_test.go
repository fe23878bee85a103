package pglog

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func logOf(messages ...string) string {
	const prefix = "2026-11-01 12:00:00.000 UTC [71] "
	return prefix + strings.Join(messages, "\n"+prefix) + "\n"
}

const (
	ready    = "LOG:  database system is ready to accept connections"
	shutDown = "LOG:  database system is shut down"
)

func TestTheCauseOfAnEndIsFound(t *testing.T) {
	for name, tt := range map[string]struct {
		log  string
		want End
	}{
		"replay fails": {logOf(ready, `FATAL:  directory "/mnt/ts" does not exist`, "HINT:  Create it.", "FATAL:  the database system is in recovery mode",
			"LOG:  startup process (PID 7) exited with exit code 1", shutDown), End{Cause: `directory "/mnt/ts" does not exist`}},
		"the disk is full": {logOf(ready, "PANIC:  53100: could not write to file: No space left on device",
			"LOG:  server process (PID 8) was terminated by signal 6: Aborted", shutDown), End{Cause: "could not write to file: No space left on device"}},
		"an operator stops it":           {logOf(ready, `FATAL:  role "x" does not exist`, "LOG:  received fast shutdown request", shutDown), End{"received fast shutdown request", true}},
		"killed after a refused session": {logOf(ready, `FATAL:  role "x" does not exist`), End{}},
		"killed after an earlier crash":  {logOf("PANIC:  old", ready), End{}},
		"a statement looks like a cause": {logOf(ready, "STATEMENT:  SELECT 'PANIC:  secret\n\tPANIC:  secret'"), End{}},
		"a long log":                     {strings.Repeat(logOf(ready), 2000) + logOf("PANIC:  out of memory"), End{Cause: "out of memory"}},
		"no log_line_prefix":             {"PANIC:  out of memory\n", End{Cause: "out of memory"}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			write(t, filepath.Join(dir, "out"), tt.log)
			if got := EndOf(dir, Output{Path: filepath.Join(dir, "out")}); got != tt.want {
				t.Errorf("EndOf = %+v, want %+v", got, tt.want)
			}
		})
	}
}

func TestTheFileOfTheLoggingCollectorIsRead(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "out"), logOf("LOG:  redirecting log output to logging collector process"))
	write(t, filepath.Join(dir, "current_logfiles"), "csvlog other.csv\nstderr today.log\n")
	write(t, filepath.Join(dir, "today.log"), logOf("PANIC:  out of memory"))
	if got := EndOf(dir, Output{Path: filepath.Join(dir, "out")}); got.Cause != "out of memory" {
		t.Errorf("EndOf = %+v, want the message of today.log", got)
	}
}

// With log_line_prefix = '%qPANIC:  ', each line of a session looks like the end of the server.
func TestNoTextOfASessionIsPublished(t *testing.T) {
	for _, line := range []string{
		`PANIC:  ERROR:  invalid input syntax for type integer: "4111-1111"`,
		`PANIC:  invalid input syntax for type integer: "4111-1111"`,
		`PANIC:  could not open file "a/b" for reading 4111`,
		`FATAL:  invalid value for parameter "work_mem": "4111"`,
		`LOG:  statement: SELECT '4111 (PID 1) was terminated by signal 9'`,
		"LOG:  statement: SELECT 4111\nFATAL:  could not load pg_hba.conf",
		`postgres: LOG:  statement: SELECT 4111`,
		"\tWHERE card = 4111",
	} {
		for _, log := range []string{line + "\n", line + "\n" + shutDown + "\n"} {
			output := filepath.Join(t.TempDir(), "out")
			write(t, output, log)
			said := strings.ReplaceAll(EndOf("", Output{Path: output}).Cause, output, "") + OneLine("the server's log ends with:\n"+log)
			if strings.Contains(said, "4111") {
				t.Errorf("%q is published as %q", log, said)
			}
		}
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestOneLineKeepsTheCause(t *testing.T) {
	const failed = "pgctl: n2: is not running\nthe server's log ends with:\n"
	for text, want := range map[string]string{
		failed + logOf(`FATAL:  could not access file "pg_stat_statement": No such file or directory`): `pgctl: n2: is not running; could not access file "pg_stat_statement": No such file or directory`,
		"one line":                        "one line",
		"failed to connect:\n\ta\n\tb":    "failed to connect: a; b",
		failed + "postgres: wrong option": "pgctl: n2: is not running; postgres: wrong option",
		failed + logOf("LOG:  invalid CIDR mask", "CONTEXT:  line 1", "FATAL:  could not load pg_hba.conf", shutDown): "pgctl: n2: is not running; could not load pg_hba.conf: invalid CIDR mask",
		failed + logOf("FATAL:  database files are incompatible", "DETAIL:  by version 15"):                           "pgctl: n2: is not running; database files are incompatible",
	} {
		if got := OneLine(text); got != want {
			t.Errorf("OneLine(%q) = %q, want %q", text, got, want)
		}
	}
}
