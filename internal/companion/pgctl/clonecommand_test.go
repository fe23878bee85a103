package pgctl

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

// A copy that cannot follow the primary never replaces the old data.
func TestTheResultOfACloneCommandIsChecked(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	p := failedOver(ctx, t, nil)
	ok(t, p.now.Configure(map[string]string{"wal_keep_size": "0"}))
	ok(t, p.now.Reload(ctx))
	early, diverged, other := newInstance(t, "early"), newInstance(t, "diverged"), newInstance(t, "other")
	ok(t, early.CloneFrom(ctx, p.old.ConnString()))
	await(ctx, t, p.now, "SELECT (pg_last_wal_replay_lsn() >= '"+ask(ctx, t, p.old, "SELECT pg_current_wal_lsn()::text")+"')::text", "true")
	p.promote(ctx, t)
	run(ctx, t, p.old, "INSERT INTO t VALUES (-1)")
	ok(t, diverged.CloneFrom(ctx, p.old.ConnString()))
	ok(t, p.old.Stop(ctx, Fast))
	ok(t, other.Init(ctx))
	ok(t, writeData(other, backupLabel, ""))
	for range 3 {
		run(ctx, t, p.now, "SELECT pg_logical_emit_message(true, '', ''); SELECT pg_switch_wal(); CHECKPOINT")
	}
	copyOf := func(i *Instance) []string { return []string{"cp", "-a", i.Dir() + "/.", "%p"} }
	opt := p.options()
	opt.From = Reclone
	before, err := p.old.LocalData(ctx)
	ok(t, err)
	for want, args := range map[string][]string{
		"executable file not found":     {"no-such-program", "%p"},
		"exit status 3; its messages":   {"sh", "-c", "touch %p/half; echo Signature=secret >&2; exit 3"},
		"has left no data directory":    {"true", "%p"},
		"a link for its data":           {"sh", "-c", `cp -a "$0"/. %p && rmdir %p/pg_replslot && ln -s "$0/pg_replslot" %p`, early.Dir()},
		"not a base backup":             copyOf(p.old),
		"belongs to another cluster":    copyOf(other),
		"not in the history":            copyOf(diverged),
		"which the primary has removed": copyOf(early),
	} {
		opt.Command = &CloneCommand{Args: args, Accept: func(wal.Position) error { return errors.New("accepted") }, Fallback: func(error) bool { return false }}
		if _, err := p.old.Rejoin(ctx, opt); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Fatalf("Rejoin with %q = %v, want an error with %q and without the output", args, err, want)
		}
		if now, err := p.old.LocalData(ctx); err != nil || now.Position != before.Position || disk.Exists(p.old.Dir()+cloneSuffix) {
			t.Fatalf("after %q the data is %+v, %v; want it unchanged, and no copy", args, now, err)
		}
	}
	if log, err := os.ReadFile(filepath.Join(p.old.cfg.State, cloneLog)); err != nil || string(log) != "Signature=secret\n" {
		t.Errorf("%s has %q, %v; want the messages of the command", cloneLog, log, err)
	}
	opt.Command.Fallback = func(error) bool { return true }
	if done := p.rejoin(ctx, t, opt, Reclone); done.ByCommand {
		t.Errorf("Rejoin = %+v, want a copy of the primary", done)
	}
}

// A new server gets the present configuration of the primary, and keeps its place for WAL.
func TestACloneCommandCopiesAReplica(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	p := failedOver(ctx, t, nil)
	addConf(t, p.now, "work_mem = 5MB\n")
	ok(t, p.old.user.Mkdir(filepath.Join(p.old.Dir(), "conf.d")))
	ok(t, writeData(p.old, "conf.d/memory.conf", "work_mem = 7MB\n"))
	addConf(t, p.old, "include_dir 'conf.d'\n")
	c, err := p.old.ControlData(ctx)
	ok(t, err)
	i := newDetached(t, "new")
	log := i.Dir() + ".wal"
	ok(t, i.user.Mkdir(i.Dir()))
	ok(t, i.user.Mkdir(log))
	ok(t, os.Symlink(log, i.pgWAL.Path()))
	outside := i.Dir() + ".conf" // the backup has a link to it
	ok(t, errors.Join(i.user.Mkdir(outside), i.user.WriteFile(outside+"/memory.conf", "# mine\n")))
	const backUp = `"$0" -D "$1" -d "$2" -c fast && ln -s "$3" "$1/conf.d"`
	var primary wal.Position
	done, err := i.Rejoin(ctx, RejoinOptions{
		Source: p.old.ConnString(), Primary: p.old.ConnString(), SystemID: c.SystemID, Target: 1,
		Command: &CloneCommand{
			Args: []string{"sh", "-c", backUp, i.Binaries().Program("pg_basebackup"), "%p", "%s", outside}, Source: p.now.ConnString(),
			Accept: func(at wal.Position) error { primary = at; return nil }, Fallback: func(error) bool { return false },
		},
	})
	ok(t, err)
	if text, err := os.ReadFile(outside + "/memory.conf"); string(text) != "# mine\n" {
		t.Errorf("the file outside the copy has %q, %v; want it unchanged", text, err)
	}
	run(ctx, t, p.old, "INSERT INTO t VALUES (2)")
	await(ctx, t, i, "SELECT count(*)::text FROM t", "2")
	label, err := os.ReadFile(filepath.Join(i.Dir(), usedLabel))
	ok(t, err)
	if mem := ask(ctx, t, i, "SHOW work_mem"); mem != "7MB" || !done.ByCommand || primary.LSN == 0 || disk.Resolved(i.pgWAL.Path()) != disk.Resolved(log) || !strings.Contains(string(label), "FROM: standby") {
		t.Errorf("Rejoin = %+v, work_mem = %s, WAL in %s, and the label\n%s", done, mem, disk.Resolved(i.pgWAL.Path()), label)
	}
}

func FuzzParseLabel(f *testing.F) {
	f.Add("START WAL LOCATION: 0/2000028 (file 000000030000000000000002)\nCHECKPOINT LOCATION: 0/2000060\n")
	f.Fuzz(func(t *testing.T, label string) {
		if start, checkpoint, err := parseLabel(label); err == nil && start.Timeline != checkpoint.Timeline {
			t.Errorf("parseLabel(%q) = %s, %s", label, start, checkpoint)
		}
	})
}
