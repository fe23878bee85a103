package companion_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	osexec "os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
)

// scriptedPrograms returns a directory with PostgreSQL's programs. Those in scripts first run the shell
// commands given there, in which $real is the program and $dir the directory.
func scriptedPrograms(t testing.TB, scripts map[string]string) string {
	t.Helper()
	installed := harness.PostgresPrograms(t)
	dir := harness.TempDirOfServers(t)
	all, err := os.ReadDir(installed.Dir)
	pgtest.OK(t, err)
	for _, e := range all {
		path, program := filepath.Join(dir, e.Name()), installed.Program(e.Name())
		if script, ok := scripts[e.Name()]; ok {
			pgtest.OK(t, os.WriteFile(path, fmt.Appendf(nil, "#!/bin/sh\nreal='%s' dir='%s'\n%s\nexec \"$real\" \"$@\"\n", program, dir, script), 0o755))
		} else {
			pgtest.OK(t, os.Symlink(program, path))
		}
	}
	return dir
}

// answerOf returns the single value of a query on a node, or "" if the node does not answer it.
func answerOf(t testing.TB, n *companions.Node, query string) (value string) {
	t.Helper()
	conn, err := reach(pgtest.Context(t), n)
	if err != nil {
		return ""
	}
	defer conn.Close(context.Background())
	_ = conn.QueryRow(pgtest.Context(t), "SELECT ("+query+")::text").Scan(&value) // value stays empty
	return value
}

// awaitNote waits until status shows a node in a state, with a text in its reason.
func awaitNote(t testing.TB, c *companions.Cluster, n *companions.Node, state, text string) {
	t.Helper()
	awaitBulletin(t, c, fmt.Sprintf("%s is %s, with the reason %q", n.Name, state, text), func(b *topology.Bulletin) bool {
		r := reportedIn(b, n)
		return r.State == state && strings.Contains(r.Reason, text)
	})
}

// markData puts a file into the data of a node that a clone does not keep, and returns its path.
func markData(t testing.TB, n *companions.Node) string {
	t.Helper()
	path := filepath.Join(n.Dir, "pg_logical", "mark")
	pgtest.OK(t, pgctl.WriteFile(path, ""))
	return path
}

// removeEntries removes the files that a directory has now, while a server may create others.
func removeEntries(t testing.TB, dir string) {
	t.Helper()
	all, err := os.ReadDir(dir)
	pgtest.OK(t, err)
	slices.Reverse(all) // PG_VERSION last, so that no clone begins meanwhile
	for _, e := range all {
		harness.Await(t, "the removal of "+e.Name(), func() bool { return os.RemoveAll(filepath.Join(dir, e.Name())) == nil })
	}
}

func TestAnExistingEmptyDataDirectoryIsFilled(t *testing.T) {
	tier.Nightly(t)
	startCompanions(t, companions.Options{Nodes: 2, Place: func(n *companions.Node) error { return pgctl.MakeDir(n.Dir) }})
}

func TestDataThatIsRemovedUnderACompanionIsClonedAgain(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Witness: true})
	first, second := c.Node("n1"), c.Node("n2")
	execOn(t, first, "CREATE TABLE t AS SELECT 1")
	started := answerOf(t, second, "pg_postmaster_start_time()")
	pgtest.OK(t, os.Rename(second.Dir, second.Dir+".away"))
	harness.Await(t, "n2 to be cloned", func() bool {
		return answerOf(t, second, "pg_postmaster_start_time()") != started && answerOf(t, second, "SELECT count(*) FROM t") == "1"
	})
	awaitBulletin(t, c, "n2 streams", companions.Healthy(3))

	// An emptied primary stays down until another node has taken over.
	_, err := operator(t, c.Nodes...).Pause(pgtest.Context(t))
	pgtest.OK(t, err)
	removeEntries(t, first.Dir)
	awaitNote(t, c, first, "down", "contains no server")
	pgtest.OK(t, errors.Join(first.KillCompanion(), first.Start()))
	_, err = operator(t, second).Resume(pgtest.Context(t))
	pgtest.OK(t, err)
	awaitBulletin(t, c, "n2 is the primary", companions.NewPrimary("n1"))
	harness.Await(t, "n1 to be cloned", func() bool { return answerOf(t, first, "SELECT count(*) FROM t WHERE pg_is_in_recovery()") == "1" })
}

// The companion ends while initdb runs, while it creates the role for replication, and while it clones.
func TestAnInterruptedFirstStartIsRepeated(t *testing.T) {
	tier.Nightly(t)
	const hang = `if [ ! -e "$dir/%[1]s" ]; then %[2]s touch "$dir/%[1]s"; exec sleep 600; fi`
	const begin = `"$real" "$@" & until [ -e "$2/global/pg_control" ]; do sleep 0.01; done; kill -9 $!; `
	bin := scriptedPrograms(t, map[string]string{
		"initdb":        fmt.Sprintf(hang, "n1-0", begin),
		"postgres":      `if [ "$1" = --single ]; then ` + fmt.Sprintf(hang, "n1-1", "") + `; fi`,
		"pg_basebackup": fmt.Sprintf(hang, "n2-0", `"$real" "$@"; rm -r "$2/global"; `),
	})
	o := overTLS(t, companions.Options{Nodes: 2, Flags: []string{"--pg_bin=" + bin}})
	place := o.Place
	o.Place = func(n *companions.Node) error {
		err := place(n)
		for k, end := range map[string][]func() error{"n1": {n.StopCompanion, n.KillCompanion}, "n2": {n.KillCompanion}}[n.Name] {
			pgtest.OK(t, errors.Join(err, n.Start()))
			harness.Await(t, "a program to hang", func() bool { return harness.FileExists(fmt.Sprintf("%s/%s-%d", bin, n.Name, k)) || !n.Running() })
			if !n.Running() {
				t.Errorf("start %d of %s has failed", k, n.Name)
				return errors.New("the companion has ended")
			}
			err = end()
		}
		return err
	}
	startCompanions(t, o)
}

func TestAReplicaRunsAgainAfterAReinitThatFailsOrIsCancelled(t *testing.T) {
	tier.Nightly(t)
	bin := scriptedPrograms(t, map[string]string{"pg_basebackup": `
		if [ -e "$dir/fail" ]; then echo "the cable is broken" >&2; exit 1; fi
		if [ -e "$dir/hang" ]; then touch "$2/part" "$dir/hangs"; exec sleep 600; fi`})
	c := startCompanions(t, companions.Options{Nodes: 2, Flags: []string{"--pg_bin=" + bin}})
	n, ctx, ops := c.Node("n2"), pgtest.Context(t), operator(t, c.Nodes...)
	mark := markData(t, n)
	pgtest.OK(t, pgctl.WriteFile(bin+"/fail", ""))
	_, err := ops.Reinit(ctx, n.Name)
	pgtest.OK(t, err)
	awaitNote(t, c, n, "up", "the cable is broken")

	cancel := func() {
		t.Helper()
		harness.Await(t, "the copy to begin", func() bool { return os.Remove(bin+"/hangs") == nil })
		_, err := ops.CancelReinit(ctx, n.Name)
		pgtest.OK(t, err)
	}
	pgtest.OK(t, os.Rename(bin+"/fail", bin+"/hang"))
	_, err = ops.Reinit(ctx, n.Name)
	pgtest.OK(t, err)
	cancel()
	awaitBulletin(t, c, "n2 streams again", companions.Healthy(2))
	if !harness.FileExists(mark) || harness.FileExists(n.Dir+".clone") {
		t.Errorf("after the cancellation, the old data exists: %t, the copy: %t; want only the old data", harness.FileExists(mark), harness.FileExists(n.Dir+".clone"))
	}
	if _, err := ops.CancelReinit(ctx, n.Name); err == nil {
		t.Error("CancelReinit without a clone succeeds")
	}

	// A clone that no operator has ordered.
	removeEntries(t, n.Dir)
	cancel()
	awaitNote(t, c, n, "down", "cancelled")
	pgtest.OK(t, os.Rename(bin+"/hang", bin+"/fail"))
	_, err = ops.ForceReinit(ctx, n.Name)
	pgtest.OK(t, err)
	awaitNote(t, c, n, "down", "the cable is broken")
	pgtest.OK(t, os.Remove(bin+"/fail"))
	awaitBulletin(t, c, "n2 is cloned", companions.Healthy(2))
}

// A newer PostgreSQL comes first in PATH. Its programs fail.
func TestProgramsAreChosenByTheVersionOfTheData(t *testing.T) {
	tier.Nightly(t)
	const fail = "exit 1"
	newer := scriptedPrograms(t, map[string]string{
		"postgres": `[ "$1" = --version ] && echo "postgres (PostgreSQL) 99.1"; exit`, "pg_ctl": fail, "pg_basebackup": fail, "pg_controldata": fail,
	})
	c := startCompanions(t, companions.Options{Nodes: 1})
	if found, _ := filepath.Glob(fmt.Sprintf("/usr/lib/postgresql/%d/bin/postgres", harness.Major)); found == nil {
		t.Skip("the search finds PostgreSQL of this version only in PATH or HELIOS_PG_BIN")
	}
	n, err := c.Add("n2", false, "--unknown") // ends at once, before Wrap applies
	pgtest.OK(t, errors.Join(err, n.KillCompanion()))
	var said strings.Builder
	n.Flags = slices.DeleteFunc(n.Flags, func(flag string) bool { return flag == "--unknown" })
	n.Wrap(func(cmd *osexec.Cmd) {
		cmd.Env = append(cmd.Environ(), "HELIOS_PG_BIN=", "PATH="+newer+":"+os.Getenv("PATH"))
		if slices.Contains(n.Flags, "--pg_bin="+newer) {
			cmd.Stderr = &said
		}
	})
	for _, what := range []string{"n2 is cloned", "n2 is started again"} {
		pgtest.OK(t, n.Start())
		awaitBulletin(t, c, what, companions.Healthy(2))
		pgtest.OK(t, errors.Join(n.StopCompanion(), n.KillPostgres()))
	}
	n.Flags = append(n.Flags, "--pg_bin="+newer)
	pgtest.OK(t, n.Start())
	harness.Await(t, "the companion to refuse pg_bin", func() bool { return !n.Running() })
	if want := fmt.Sprintf("set pg_bin to the programs of PostgreSQL %d", harness.Major); !strings.Contains(said.String(), want) {
		t.Errorf("the companion has said %q, want %q", said.String(), want)
	}
}

func TestOptionsOfPgUpgradeAreNotReused(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 1, Place: func(n *companions.Node) error {
		i, err := pgctl.New(pgctl.Config{Dir: n.Dir})
		if err != nil {
			return err
		}
		const opts = `postgres "-D" "%s" "-p" "%s" "-b" "-c" "synchronous_commit=off" "-c" "fsync=off" "-c" "full_page_writes=off" "-c" "listen_addresses=" "-c" "unix_socket_directories=%s"` + "\n"
		_, port, _ := strings.Cut(n.Postgres, ":")
		above := filepath.Dir(n.Dir)
		return errors.Join(i.Init(pgtest.Context(t)), pgctl.WriteFile(n.Dir+"/postmaster.opts", fmt.Sprintf(opts, n.Dir, port, above)),
			pgctl.WriteFile(n.Dir+"/postgresql.auto.conf", "unix_socket_directories = '"+above+"'\n"))
	}})
	if got := answerOf(t, c.Node("n1"), "current_setting('fsync')"); got != "on" {
		t.Errorf("fsync = %q, want on", got)
	}
}
