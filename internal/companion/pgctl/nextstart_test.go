package pgctl

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestNextStartListsWhatARestartChanges(t *testing.T) {
	tier.CI(t)
	ctx, i := initialised(t, newDetached(t, "n1"))
	i.conf.SetCommandLine([]string{"-c", "max_files_per_process=500"})
	auto := filepath.Join(i.Dir(), pgconf.AutoConf)
	const first = "max_connections = 30\ntrack_commit_timestamp = on\n"
	ok(t, i.user.Rewrite(auto, first))
	ok(t, i.Start(ctx))
	conn, err := i.ConnectSafely(ctx)
	ok(t, err)
	defer conn.Close(ctx)
	for _, tt := range []struct{ name, lines, want, refusal string }{
		{"nothing", first, "[] {30 30}", ""},
		{"a new line", first + "autovacuum_freeze_max_age = 300000000\nwork_mem = 9MB", "[autovacuum_freeze_max_age] {30 30}", ""},
		{"the new line is gone again", first, "[] {30 30}", ""},
		{"an old line is gone", "max_connections = 30", "[track_commit_timestamp] {30 30}", ""},
		{"a limit", first + "MAX_CONNECTIONS = 0x20", "[] {30 32}", ""},
		{"the command line wins", first + "max_files_per_process = 600", "[] {30 30}", ""},
		{"a wrong value", first + "max_connections = many", "", "invalid value"},
		{"too few connections", first + "max_connections = 3", "", "superuser_reserved_connections"},
		{"no replication", first + "wal_level = minimal", "", "wal_level"},
		{"no setting", first + "a = b = c", "", "syntax error"},
		{"no library", first + "shared_preload_libraries = '" + auto + "'", "", "could not load library"},
	} {
		ok(t, i.user.Rewrite(auto, tt.lines+"\n"))
		next, err := i.NextStart(ctx, conn)
		if got := fmt.Sprint(next.Pending, next.Limits["max_connections"]); err != nil || (tt.want != "" && got != tt.want) {
			t.Errorf("%s: NextStart = %s, %v; want %s", tt.name, got, err, tt.want)
		}
		if err := i.trials.CheckStart(ctx); (err == nil) != (tt.refusal == "") || (err != nil && !strings.Contains(err.Error(), tt.refusal)) {
			t.Errorf("%s: CheckStart = %v, want %q", tt.name, err, tt.refusal)
		}
	}
	ok(t, i.user.Rewrite(auto, first))

	// Other programs are installed in the directory.
	installed, dir := i.Binaries(), filepath.Join(filepath.Dir(i.Dir()), "bin")
	ok(t, MakeDir(dir))
	i.programs.given.Dir = dir
	for major, refusal := range map[int]string{installed.Major(): "", 99: "those of PostgreSQL 99"} {
		for _, name := range []string{"postgres", "initdb", "pg_ctl"} {
			script := fmt.Sprintf("#!/bin/sh\n[ \"$1\" = --version ] && exec echo 'postgres (PostgreSQL) %d.999'\nexec '%s' \"$@\"\n", major, installed.Program(name))
			ok(t, os.WriteFile(filepath.Join(dir, "new"), []byte(script), 0o755))
			ok(t, os.Rename(filepath.Join(dir, "new"), filepath.Join(dir, name)))
		}
		if next, err := i.NextStart(ctx, conn); err != nil || fmt.Sprint(next.Pending) != "[server_version]" {
			t.Errorf("programs of %d: NextStart = %v, %v; want server_version", major, next.Pending, err)
		}
		if err := i.trials.CheckStart(ctx); (err == nil) != (refusal == "") || (err != nil && !strings.Contains(err.Error(), refusal)) {
			t.Errorf("programs of %d: CheckStart = %v, want %q", major, err, refusal)
		}
	}
	i.programs.given = installed
}

func TestHeldLimitsBelongToOneStart(t *testing.T) {
	tier.CI(t)
	ctx, i := initialised(t, newDetached(t, "n1"))
	auto := filepath.Join(i.Dir(), pgconf.AutoConf)
	ok(t, i.user.Rewrite(auto, "max_connections = 40\n"))
	ok(t, i.Start(ctx))
	run(ctx, t, i, "ALTER SYSTEM SET max_connections = 20")
	ok(t, i.Stop(ctx, Fast))
	ok(t, i.SetStandby(""))
	ok(t, i.Start(ctx))
	if got := ask(ctx, t, i, "SHOW max_connections"); got != "40" {
		t.Errorf("max_connections of the replica = %s, want the 40 of its WAL", got)
	}
	second := adopted(ctx, t, i)
	ok(t, second.Stop(ctx, Fast))
	for name, one := range map[string]*Instance{"adopted": second, "saved": detachedFrom(t, i.cfg)} {
		if args, err := one.conf.Args(); err != nil || strings.Contains(fmt.Sprint(args), "max_connections") {
			t.Errorf("%s command line for the next start: %q, %v; want none with the limit", name, args, err)
		}
	}
}
