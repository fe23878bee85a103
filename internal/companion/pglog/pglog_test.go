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
		"a long log":                     {strings.Repeat(logOf(ready), 2000) + logOf("PANIC:  last"), End{Cause: "last"}},
		"no log_line_prefix":             {"PANIC:  bare\n", End{Cause: "bare"}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			write(t, filepath.Join(dir, "out"), tt.log)
			if got := EndOf(dir, filepath.Join(dir, "out")); got != tt.want {
				t.Errorf("EndOf = %+v, want %+v", got, tt.want)
			}
		})
	}
}

func TestTheFileOfTheLoggingCollectorIsRead(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "out"), logOf("LOG:  redirecting log output to logging collector process"))
	write(t, filepath.Join(dir, "current_logfiles"), "csvlog other.csv\nstderr today.log\n")
	write(t, filepath.Join(dir, "today.log"), logOf("PANIC:  collected"))
	if got := EndOf(dir, filepath.Join(dir, "out")); got.Cause != "collected" {
		t.Errorf("EndOf = %+v, want the message of today.log", got)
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
