package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/testkit/fetched"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// withNewerVersion returns a server without data that also knows the programs of a newer major version.
func withNewerVersion(t *testing.T) (i *Instance, newer Binaries) {
	t.Helper()
	cfg := newInstance(t, "n1").cfg
	if cfg.Binaries.Major() >= 19 {
		t.Skip("there is no newer version of PostgreSQL")
	}
	newer, err := BinariesIn(fetched.Programs(t, "get-postgres", fmt.Sprint(max(17, cfg.Binaries.Major()+1))))
	ok(t, err)
	cfg.Binaries, err = BinariesIn(cfg.Binaries.Dir + ":" + newer.Dir)
	ok(t, err)
	cfg.Detached = true
	return detachedFrom(t, cfg), newer
}

func TestCheckUpgradeRefusesWhatWouldFailOrBeLost(t *testing.T) {
	tier.CI(t)
	i, newer := withNewerVersion(t)
	ctx := t.Context()
	initialise(ctx, t, i)
	ok(t, errors.Join(i.Configure(map[string]string{"wal_level": "logical"}), i.Start(ctx)))
	refused := func(want string) {
		t.Helper()
		if _, err := i.CheckUpgrade(ctx, newer.Major()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("CheckUpgrade = %v, want an error with %q", err, want)
		}
	}
	for _, tt := range []struct{ do, undo, want string }{
		{"SELECT pg_create_logical_replication_slot('feed', 'pgoutput')", "SELECT pg_drop_replication_slot('feed')", "slots feed would be lost"},
		{"CREATE TABLE odd (f regproc)", "DROP TABLE odd", "public.odd.f"},
	} {
		run(ctx, t, i, tt.do)
		refused(tt.want)
		run(ctx, t, i, tt.undo)
	}
	for _, tt := range []struct{ file, line, want string }{
		{"postgresql.conf", "stats_temp_directory = 'gone_in_15'", `unrecognized configuration parameter "stats_temp_directory"`},
		{"pg_hba.conf", "host all all 10.0.0.0/99 trust", "pg_hba.conf: 1;"},
	} {
		path := filepath.Join(i.Dir(), tt.file)
		text, err := os.ReadFile(path)
		ok(t, errors.Join(err, WriteFile(path, tt.line+"\n"+string(text))))
		refused(tt.want)
		ok(t, WriteFile(path, string(text)))
	}
	ok(t, errors.Join(i.Configure(map[string]string{"archive_mode": "on", "restore_command": "false"}), i.Reload(ctx)))
	await(ctx, t, i, "SELECT count(*)::text FROM pg_settings WHERE pending_restart", "1")
	if f, err := i.upgrader.askRunning(ctx); err != nil || len(f.Archive) != 2 {
		t.Errorf("uses of an archive: %q, %v; want restore_command, and the archiving that begins at the next start", f.Archive, err)
	}
	ok(t, errors.Join(WriteFile(filepath.Join(i.Dir(), "hang"), ""), i.Stop(ctx, Fast)))
	ok(t, errors.Join(i.Configure(map[string]string{"archive_command": "while [ -e hang ]; do sleep 1; done; false"}), i.Start(ctx)))
	refused("its WAL cannot be archived")
	ok(t, os.Remove(filepath.Join(i.Dir(), "hang")))
	run(ctx, t, i, "SELECT pg_logical_emit_message(true, '', ''); SELECT pg_switch_wal()")
	await(ctx, t, i, "SELECT (failed_count > 0)::text FROM pg_stat_archiver", "true")
	refused("its WAL cannot be archived")
	if disk.Exists(filepath.Join(i.cfg.State, "upgrade-check")) {
		t.Error("a check has left its server")
	}
}

func TestAnUpgradeKnowsTheLogicalSlotsOfAStandby(t *testing.T) {
	tier.CI(t)
	ctx := testContext(t)
	i, newer := withNewerVersion(t) // a standby has logical slots from PostgreSQL 16 on
	primary, standby := i.cfg, newDetached(t, "standby").cfg
	primary.Binaries, standby.Binaries = newer, newer
	p := pair{old: detachedFrom(t, primary), now: detachedFrom(t, standby)}
	logical := map[string]string{"wal_level": "logical"}
	ok(t, errors.Join(p.old.Init(ctx), p.old.Configure(logical), p.old.Start(ctx)))
	ok(t, errors.Join(p.now.Clone(ctx, p.old), p.now.SetStandby(p.old.ConnString()), p.now.Configure(logical), p.now.Start(ctx)))
	conn, err := p.now.Connect(ctx)
	ok(t, err)
	defer conn.Close(ctx)
	// The slot exists at once. The call returns only after the primary has logged a snapshot.
	created := conn.PgConn().Exec(ctx, "SELECT pg_create_logical_replication_slot('feed', 'pgoutput')")
	await(ctx, t, p.now, "SELECT count(restart_lsn)::text FROM pg_replication_slots", "1")
	run(ctx, t, p.old, "SELECT pg_log_standby_snapshot(); CHECKPOINT")
	ok(t, created.Close())
	if f, err := p.now.upgrader.askRunning(ctx); err != nil || f.Slots != "feed" {
		t.Errorf("the logical slots of the standby are %q, %v; want feed", f.Slots, err)
	}
}

// The server has options that initdb does not have by default, a tablespace, pg_wal on another volume, and its
// configuration elsewhere. It crashes before the upgrade.
func TestAnUpgradeKeepsThePlacesOfAServerAndCanBeUndone(t *testing.T) {
	tier.CI(t)
	i, newer := withNewerVersion(t)
	ctx, older := t.Context(), i.Binaries()
	log, space, conf := i.Dir()+"-wal", i.Dir()+"-ts", i.Dir()+"-postgresql.conf"
	ok(t, errors.Join(MakeDir(i.Dir()), MakeDir(log), MakeDir(space)))
	_, err := i.tools.tool(ctx, "initdb", "-D", i.Dir(), "-U", Superuser, "--locale=C", "-E", "LATIN1", "--data-checksums", "--wal-segsize=2", "--waldir", log, "--no-sync")
	ok(t, errors.Join(err, os.Rename(filepath.Join(i.Dir(), "postgresql.conf"), conf)))
	ok(t, WriteFile(filepath.Join(i.Dir(), datadir.OptsFile), fmt.Sprintf(`postgres "-D" "%s" "-c" "config_file=%s" "-c" "work_mem=5MB"`, i.Dir(), conf)))
	// restart starts the files with a new Instance, and expects a version and a number of rows.
	restart := func(ctx context.Context, b Binaries, rows int) {
		t.Helper()
		i = detachedFrom(t, i.cfg)
		ok(t, errors.Join(i.AbandonUpgrade(ctx), i.Start(ctx)))
		got := ask(ctx, t, i, `SELECT string_agg(current_setting(name), ' ') || ' ' || (SELECT count(*) FROM t)
			FROM unnest('{server_version_num,server_encoding,data_checksums,wal_segment_size,config_file,work_mem}'::text[]) name`)
		if want := fmt.Sprintf("%d LATIN1 on 2MB %s 5MB %d", b.Version, conf, rows); got != want || datadir.LinksOf(i.Dir())[datadir.WALLink] != disk.Resolved(log) {
			t.Fatalf("the server has %q and the links %v, want %q and %s", got, datadir.LinksOf(i.Dir()), want, log)
		}
	}
	expectOnly := func(b Binaries) {
		t.Helper()
		names, err := datadir.Entries(space)
		left, _ := filepath.Glob(i.Dir() + "*.*-*")
		if err != nil || len(names) != 1 || !datadir.IsVersionDir(names[0], b.Major()) || len(left) > 0 {
			t.Fatalf("the tablespace has %q, %v, and %q are left; want only files of version %d", names, err, left, b.Major())
		}
	}
	ok(t, i.Start(ctx))
	run(ctx, t, i, "CREATE TABLESPACE ts LOCATION '"+space+"'")
	run(ctx, t, i, "CREATE TABLE t TABLESPACE ts AS SELECT 1")
	ok(t, errors.Join(i.Kill(), i.Upgrade(ctx, newer.Major())))
	restart(ctx, newer, 1)
	run(ctx, t, i, "INSERT INTO t VALUES (2)")
	if len(i.data.KeptInside()) == 0 {
		t.Error("pg_rewind may run, and would change the former data in the tablespace")
	}
	ok(t, i.CheckFormer())
	onlyNewer := i.cfg
	onlyNewer.Binaries, err = BinariesIn(newer.Dir)
	ok(t, err)
	if other, err := New(onlyNewer); err != nil || other.CheckFormer() == nil {
		t.Errorf("CheckFormer succeeds without the old programs, or New has failed: %v", err)
	}

	ok(t, i.Stop(ctx, Fast))
	_, err = i.RestoreFormer(ctx, false)
	ok(t, err)
	restart(ctx, older, 1)
	expectOnly(older)

	ok(t, errors.Join(i.Stop(ctx, Fast), i.SetAside(ctx))) // as on a replica
	if left, err := datadir.Entries(log); i.Major() != 0 || len(left) > 0 || err != nil {
		t.Fatalf("after SetAside, there is data of version %d, and the WAL %q, %v", i.Major(), left, err)
	}
	_, err = i.RestoreFormer(ctx, false)
	ok(t, errors.Join(err, i.Upgrade(ctx, newer.Major())))
	restart(ctx, newer, 1)
	ok(t, i.data.DropFormer())
	expectOnly(newer)
}

func TestTheComplaintOfPgUpgradeHasItsListsButNoStatement(t *testing.T) {
	tier.Quick(t)
	const statements = "ALTER ROLE app PASSWORD 'secret';\nCREATE VIEW v AS SELECT 'key';\nERROR:  no space\n"
	work := t.TempDir()
	ok(t, os.WriteFile(filepath.Join(work, "utility.log"), []byte(statements), 0o600))
	ok(t, os.WriteFile(filepath.Join(work, "tables.txt"), []byte("public.t\n"), 0o600))
	got, logs := upgradeComplaint("Checking   ok\nRestoring roles\nSee utility.log and tables.txt\n", work, work)
	if want := "Restoring roles See utility.log and tables.txt [tables.txt: public.t]"; got != want {
		t.Errorf("upgradeComplaint = %q, want %q", got, want)
	}
	if want := "== utility.log\n" + statements + "\n"; logs != want {
		t.Errorf("the logs are %q, want %q", logs, want)
	}
}

func TestTheComplaintOfPgUpgradeHasNoPassword(t *testing.T) {
	tier.Quick(t)
	work := t.TempDir()
	ok(t, os.WriteFile(filepath.Join(work, "roles.txt"), []byte("app PASSWORD 'secret'\nother\n"), 0o600))
	got, _ := upgradeComplaint("SQL command failed: password=secret\nSee roles.txt\n", work, work)
	if want := "SQL command failed: password … See roles.txt [roles.txt: app PASSWORD … other]"; got != want {
		t.Errorf("upgradeComplaint = %q, want %q", got, want)
	}
}
