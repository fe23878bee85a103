package pgctl

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// An archivedSource is a running server with an archive, and a backup from before its rows 2 and 3. The
// restore point "two" lies between these rows.
type archivedSource struct {
	*Instance
	backup  *Instance
	archive string
}

func newArchivedSource(ctx context.Context, t *testing.T) archivedSource {
	t.Helper()
	s := archivedSource{Instance: newDetached(t, "source"), backup: newInstance(t, "backup")}
	s.archive = filepath.Join(filepath.Dir(s.Dir()), "archive")
	ok(t, s.user.Mkdir(s.archive))
	initialise(ctx, t, s.Instance)
	addConf(t, s.Instance, "archive_mode = on\narchive_command = 'cp %p "+s.archive+"/%f'\nrecovery_end_command = 'rm "+s.archive+"/*'\nwork_mem = 7MB\n")
	ok(t, s.Configure(map[string]string{"cluster_name": "live"}))
	_, err := s.conf.WriteShared(map[string]string{"max_prepared_transactions": "2", "archive_timeout": "1h"})
	ok(t, err)
	ok(t, s.Start(ctx))
	run(ctx, t, s.Instance, "CREATE TABLE t(x int); INSERT INTO t VALUES (1)")
	run(ctx, t, s.Instance, "CREATE SUBSCRIPTION feed CONNECTION 'host="+s.archive+"' PUBLICATION p WITH (connect = false); ALTER SUBSCRIPTION feed ENABLE")
	run(ctx, t, s.Instance, "BEGIN; INSERT INTO t VALUES (0); PREPARE TRANSACTION 'open'")
	ok(t, s.backup.CloneFrom(ctx, s.ConnString()))
	for _, sql := range []string{"INSERT INTO t VALUES (2)", "SELECT pg_create_restore_point('two')", "INSERT INTO t VALUES (3)"} {
		run(ctx, t, s.Instance, sql)
	}
	last := ask(ctx, t, s.Instance, "SELECT pg_walfile_name(pg_switch_wal())")
	await(ctx, t, s.Instance, "SELECT (coalesce(last_archived_wal, '') >= '"+last+"')::text FROM pg_stat_archiver", "true")
	return s
}

// restore returns a copy of the backup with a signal file, unless that is "", and with more configuration.
func (s archivedSource) restore(ctx context.Context, t *testing.T, signal, conf string) *Instance {
	t.Helper()
	i := newDetached(t, "restored")
	_, err := i.user.Output(ctx, "cp", "-a", s.backup.Dir(), i.Dir())
	ok(t, err)
	ok(t, writeData(i, pgconf.AutoConf, "restore_command = 'cp "+s.archive+"/%f %p'\nprimary_conninfo = 'host="+s.archive+" password=secret'\n"+conf))
	if signal != "" {
		ok(t, writeData(i, signal, ""))
	}
	if !IsBackup(i.Dir()) {
		t.Fatal("IsBackup = false for a restored backup")
	}
	return i
}

// wantRenewed runs Renew, and checks the new cluster.
func (s archivedSource) wantRenewed(ctx context.Context, t *testing.T, i *Instance, rows string) {
	t.Helper()
	_, err := i.Renew(ctx, Renewal{})
	ok(t, err)
	if IsBackup(i.Dir()) || disk.HasEntry(i.Dir(), pgconf.SharedFile) {
		t.Error("after Renew, the directory is a backup or has the parameters of its source")
	}
	ok(t, i.Start(ctx))
	const id = "SELECT system_identifier::text FROM pg_control_system()"
	if ask(ctx, t, i, id) == ask(ctx, t, s.Instance, id) {
		t.Error("the restored server has the system identifier of its source")
	}
	for sql, want := range map[string]string{
		"SELECT string_agg(x::text, ' ' ORDER BY x) FROM t": rows,
		"SELECT pg_is_in_recovery()::text":                  "false",
		"SELECT gid FROM pg_prepared_xacts":                 "open",
		"SELECT subenabled::text FROM pg_subscription":      "false",
		"SHOW work_mem":     "7MB",
		"SHOW archive_mode": "off",
		"SELECT coalesce(string_agg(name, ' '), '') FROM pg_file_settings WHERE name ~ '^(archive|recovery|restore|primary|cluster)_'": "",
	} {
		if got := ask(ctx, t, i, sql); got != want {
			t.Errorf("%s = %q, want %q", sql, got, want)
		}
	}
	if names, err := datadir.Entries(s.archive); err != nil || len(names) == 0 || strings.Contains(strings.Join(names, " "), "history") {
		t.Errorf("the archive of the source contains %v, %v; want it unchanged", names, err)
	}
	ok(t, i.Stop(ctx, Immediate))
}

func TestRenewMakesANewClusterOfABackup(t *testing.T) {
	tier.Nightly(t)
	ctx := testContext(t)
	s := newArchivedSource(ctx, t)
	const toTwo = "recovery_target_name = 'two'\n"
	for name, tt := range map[string]struct{ signal, conf, rows string }{
		"without a signal":   {"", "", "1"},
		"as a standby":       {standbySignal, "primary_conninfo = ''\nrecovery_min_apply_delay = 1h\n", "1 2 3"},
		"to a point in time": {recoverySignal, toTwo, "1 2"},
	} {
		t.Run(name, func(t *testing.T) { s.wantRenewed(ctx, t, s.restore(ctx, t, tt.signal, tt.conf), tt.rows) })
	}
	t.Run("not in the WAL directory of another server", func(t *testing.T) {
		i := s.restore(ctx, t, recoverySignal, "")
		log, other := i.Dir()+"-wal", i.Dir()+"-other"
		ok(t, errors.Join(os.Rename(i.pgWAL.Path(), log), os.Symlink(log, i.pgWAL.Path()), MakeDir(other), os.Symlink(log, other+"/pg_wal")))
		ok(t, i.user.Install(i.Dir()+"/PG_VERSION", other+"/PG_VERSION"))
		if _, err := i.Renew(ctx, Renewal{}); err == nil || !strings.Contains(err.Error(), "belongs to the server in") {
			t.Errorf("Renew = %v, want a refusal", err)
		}
	})
	t.Run("not of a new replica", func(t *testing.T) {
		i := s.restore(ctx, t, standbySignal, "")
		if _, err := i.Renew(ctx, Renewal{}); err == nil || !strings.Contains(err.Error(), "set up as a replica") || CheckJoinable(i.Dir(), "state") != nil {
			t.Errorf("Renew = %v, want a refusal after which the data can still join its cluster", err)
		}
	})
	t.Run("a snapshot with a signal", func(t *testing.T) {
		i := newDetached(t, "snapshot")
		ok(t, s.Freeze())
		_, err := i.user.Output(ctx, "cp", "-a", s.Dir(), i.Dir())
		ok(t, errors.Join(err, s.Thaw(), writeData(i, recoverySignal, "")))
		s.wantRenewed(ctx, t, i, "1 2 3")
	})
	t.Run("paused at its target", func(t *testing.T) {
		i := s.restore(ctx, t, recoverySignal, toTwo+"max_prepared_transactions = 2\n")
		ok(t, i.Start(ctx))
		await(ctx, t, i, "SELECT pg_is_wal_replay_paused()::text", "true")
		s.wantRenewed(ctx, t, i, "1 2")
	})
	t.Run("a standby that has paused at its target", func(t *testing.T) {
		i := s.restore(ctx, t, standbySignal, toTwo+"max_prepared_transactions = 2\nprimary_conninfo = ''\n")
		ok(t, i.Start(ctx))
		ok(t, os.Remove(filepath.Join(i.Dir(), datadir.GateFile))) // Start has written it, unlike pg_ctl
		await(ctx, t, i, "SELECT pg_is_wal_replay_paused()::text", "true")
		if !IsBackup(i.Dir()) || CheckJoinable(i.Dir(), "state") == nil {
			t.Error("the server may join a cluster as a replica")
		}
		s.wantRenewed(ctx, t, i, "1 2")
	})
	t.Run("a target that is not reached", func(t *testing.T) {
		i := s.restore(ctx, t, recoverySignal, "recovery_target_name = 'never'\n")
		for range 2 {
			if _, err := i.Renew(ctx, Renewal{}); err == nil || !strings.Contains(err.Error(), "has not reached recovery_target_name = 'never'") {
				t.Errorf("Renew = %v, want an error about the target", err)
			}
		}
		if CheckJoinable(i.Dir(), "state") == nil {
			t.Error("CheckJoinable = nil for a backup with a target")
		}
	})
	t.Run("interrupted", func(t *testing.T) {
		waits := filepath.Join(filepath.Dir(s.archive), "waits")
		i := s.restore(ctx, t, recoverySignal, toTwo+"restore_command = 'case %f in *.history) ;; *) mkdir "+waits+" && sleep 600;; esac; cp "+s.archive+"/%f %p'\n")
		first, cancel := context.WithCancel(ctx)
		defer cancel()
		go func() {
			for !disk.Exists(waits) && first.Err() == nil {
				_, _ = i.user.Output(first, "sleep", "0.01")
			}
			cancel()
		}()
		if _, err := i.Renew(first, Renewal{}); !errors.Is(err, context.Canceled) {
			t.Fatalf("Renew = %v, want it cancelled", err)
		}
		// The last steps fail too, after the new system identifier was written.
		if _, err := i.Renew(ctx, Renewal{Edits: map[string]func(string) string{"missing": nil}}); !errors.Is(err, os.ErrNotExist) {
			t.Fatalf("Renew = %v, want a missing file", err)
		}
		s.wantRenewed(ctx, t, i, "1 2")
	})
	t.Run("refusals change nothing", func(t *testing.T) {
		outside := filepath.Join(filepath.Dir(s.archive), "outside.conf")
		ok(t, s.user.WriteFile(outside, "archive_mode = on\n"))
		for conf, want := range map[string]string{toTwo: "would ignore recovery_target_name", "include '" + outside + "'\n": "outside the backup"} {
			i := s.restore(ctx, t, "", conf)
			if _, err := i.Renew(ctx, Renewal{}); err == nil || !strings.Contains(err.Error(), want) || disk.HasEntry(i.Dir(), renewalFile) {
				t.Errorf("Renew with %q = %v, want a refusal with %q", conf, err, want)
			}
			if shown := i.Backup().Dropped["primary_conninfo"]; shown == "" || strings.Contains(shown, "secret") {
				t.Errorf("primary_conninfo is shown as %q", shown)
			}
		}
	})
	t.Run("recovered without a companion", func(t *testing.T) {
		i := s.restore(ctx, t, "", "max_prepared_transactions = 2\narchive_mode = off\n")
		ok(t, i.Start(ctx))
		ok(t, os.Remove(filepath.Join(i.Dir(), datadir.GateFile))) // Start has written it, unlike pg_ctl
		if _, err := i.Renew(ctx, Renewal{}); !IsBackup(i.Dir()) || err == nil || !strings.Contains(err.Error(), "stop it") || !i.Running() {
			t.Errorf("Renew = %v, want the running server left alone", err)
		}
		ok(t, i.Stop(ctx, Fast))
		s.wantRenewed(ctx, t, i, "1")
	})
}

// A backup of pgBackRest has no WAL, and its source may have raised its limits since.
func TestABackupGetsItsWALAndItsLimitsFromTheArchive(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	s := newArchivedSource(ctx, t)
	raise := func(settings map[string]string) {
		ok(t, errors.Join(s.Stop(ctx, Fast), s.Configure(settings), s.Start(ctx)))
	}
	raise(map[string]string{"max_prepared_transactions": "5", "max_connections": "150"})
	for n := range 4 {
		run(ctx, t, s.Instance, fmt.Sprintf("BEGIN; INSERT INTO t VALUES (0); PREPARE TRANSACTION 'more %d'", n))
	}
	raise(map[string]string{"max_worker_processes": "12"}) // the recovery does not need this one
	run(ctx, t, s.Instance, "SELECT pg_create_restore_point('raised')")
	raise(map[string]string{"max_connections": "200"})
	last := ask(ctx, t, s.Instance, "SELECT pg_walfile_name(pg_switch_wal())")
	await(ctx, t, s.Instance, "SELECT (coalesce(last_archived_wal, '') >= '"+last+"')::text FROM pg_stat_archiver", "true")

	i := s.restore(ctx, t, recoverySignal, "recovery_target_name = 'raised'\nmax_connections = 60\n")
	segments, _ := filepath.Glob(filepath.Join(i.Dir(), "pg_wal", "0*"))
	for _, segment := range segments {
		ok(t, os.Remove(segment))
	}
	if _, err := i.LocalData(ctx); err == nil || !strings.Contains(err.Error(), "is a base backup") {
		t.Errorf("LocalData = %v, want an error that names the backup", err)
	}
	if at, err := i.ReceivedWAL(ctx); err != nil || at.LSN == 0 {
		t.Errorf("ReceivedWAL = %v, %v; want the start of the backup", at, err)
	}

	_, err := i.Renew(ctx, Renewal{})
	ok(t, err)
	ok(t, i.Start(ctx))
	const sql = `SELECT concat_ws(' ', count(*), current_setting('max_connections'), current_setting('max_worker_processes'),
		current_setting('helios.restored', true)) FROM pg_prepared_xacts`
	if got, want := ask(ctx, t, i, sql), "5 150 12 on"; got != want {
		t.Errorf("%s = %q, want %q", sql, got, want)
	}
}

func FuzzSetSystemID(f *testing.F) {
	f.Add(make([]byte, 300), uint64(0))
	f.Fuzz(func(t *testing.T, control []byte, old uint64) {
		changed := bytes.Clone(control)
		if setSystemID(changed, old, 7) == nil {
			ok(t, setSystemID(changed, 7, old))
		}
		if !bytes.Equal(changed, control) {
			t.Errorf("setSystemID has changed %x to %x", control, changed)
		}
	})
}

// A clone keeps its backup_label until its first start, which fails if the address is in use.
func TestACloneThatHasNeverStartedGetsANewAddress(t *testing.T) {
	tier.CI(t)
	dir, err := MakeTempDir("helios-clone-")
	ok(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	open := func() *Instance {
		i, err := New(Config{Dir: dir, Detached: true})
		if err != nil {
			t.Skip(err)
		}
		return i
	}
	err = errors.Join(WriteFile(filepath.Join(dir, datadir.VersionFile), strconv.Itoa(open().Binaries().Major())+"\n"),
		WriteFile(filepath.Join(dir, "postgresql.conf"), ""), WriteFile(filepath.Join(dir, backupLabel), ""))
	ok(t, errors.Join(err, open().Configure(map[string]string{"listen_addresses": "*"})))
	i := open()
	ok(t, i.conf.ReplaceOwnSettings(func() map[string]string { return map[string]string{"listen_addresses": "127.0.0.2"} }))
	if settings, err := i.conf.Settings(); err != nil || settings["listen_addresses"] != "127.0.0.2" {
		t.Errorf("listen_addresses = %q, %v, want 127.0.0.2", settings["listen_addresses"], err)
	}
}

// PostgreSQL stops at a recovery target with standby.signal too.
func TestAStandbyWithATargetIsNotJoinable(t *testing.T) {
	tier.CI(t)
	for name, tt := range map[string]struct {
		files   []string
		target  string
		refused bool
	}{
		"restored":                      {[]string{backupLabel}, "two", true},
		"restored from a companion":     {[]string{backupLabel, datadir.SettingsFile}, "two", true},
		"started without a companion":   {[]string{usedLabel}, "two", true},
		"started, from a companion":     {[]string{usedLabel, datadir.SettingsFile}, "two", true},
		"a snapshot with both signals":  {[]string{recoverySignal, datadir.SettingsFile, datadir.GateFile}, "two", true},
		"restored without a target":     {[]string{backupLabel}, "", false},
		"started without a target":      {[]string{usedLabel}, "", false},
		"a clone with a copied setting": {[]string{backupLabel, datadir.SettingsFile, datadir.GateFile}, "two", false},
		"a member with an old setting":  {[]string{usedLabel, datadir.SettingsFile, datadir.GateFile}, "two", false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for _, file := range append(tt.files, datadir.VersionFile, standbySignal) {
				ok(t, os.WriteFile(filepath.Join(dir, file), []byte("# "+datadir.GateFile+"\n"), 0o600))
			}
			ok(t, os.WriteFile(filepath.Join(dir, pgconf.AutoConf), []byte("recovery_target_name = '"+tt.target+"'\n"), 0o600))
			if backup, err := IsBackup(dir), CheckJoinable(dir, "state"); (backup && err != nil) != tt.refused {
				t.Errorf("IsBackup = %v, CheckJoinable = %v, want refused = %v", backup, err, tt.refused)
			}
		})
	}
}
