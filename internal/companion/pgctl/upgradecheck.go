package pgctl

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/wait"
)

// upgradeFacts are what an upgrade must know about a server, besides its pg_control.
type upgradeFacts struct {
	Template struct { // the row of template0 in pg_database
		Collate   string `json:"datcollate"`
		CType     string `json:"datctype"`
		Provider  string `json:"datlocprovider"` // from PostgreSQL 15 on
		ICULocale string `json:"daticulocale"`   // PostgreSQL 15 and 16
		Locale    string `json:"datlocale"`      // from PostgreSQL 17 on
		ICURules  string `json:"daticurules"`    // from PostgreSQL 16 on
	} `json:"template"`
	Encoding      string            `json:"encoding"`
	Installer     string            `json:"installer"` // the role that initdb has created
	Slots         string            `json:"slots"`     // names of the logical slots, without a standby's copies of its primary's
	Subscriptions string            `json:"subscriptions"`
	HBA           string            `json:"hba"`      // path of pg_hba.conf
	Archive       []string          `json:"archive"`  // the commands and libraries that write or read the archive; "off" if archiving begins at the next start
	Archives      bool              `json:"archives"` // whether the archiver has a command or a library
	ArchiveFails  bool              `json:"failing"`  // whether the archiver's last attempt has failed
	Settings      map[string]string `json:"settings"` // that the new server needs while the schema is restored
}

// upgradeFactsSQL returns upgradeFacts as JSON. The hexadecimal form can be found in the output of a server
// in single-user mode, which reads one statement a line.
var upgradeFactsSQL = strings.ReplaceAll(`SELECT encode(convert_to(json_build_object(
 'template', to_jsonb(d), 'encoding', pg_encoding_to_char(encoding), 'installer', pg_get_userbyid(10),
 'slots', (SELECT string_agg(slot_name, ', ') FROM pg_replication_slots s
   WHERE slot_type = 'logical' AND NOT temporary AND (NOT pg_is_in_recovery() OR to_jsonb(s) ->> 'synced' IS DISTINCT FROM 'true')),
 'subscriptions', (SELECT string_agg(subname, ', ') FROM pg_subscription), 'hba', current_setting('hba_file'),
 'archive', ARRAY(SELECT setting FROM pg_settings WHERE setting <> ''
   AND (name = 'restore_command' OR name IN ('archive_command', 'archive_library') AND current_setting('archive_mode') <> 'off')
   AND setting <> '(disabled)' OR name = 'archive_mode' AND setting = 'off' AND pending_restart),
 'archives', current_setting('archive_mode') <> 'off' AND current_setting('archive_command') || coalesce(current_setting('archive_library', true), '') <> '',
 'failing', (SELECT last_failed_time > coalesce(last_archived_time, '-infinity') FROM pg_stat_archiver),
 'settings', (SELECT json_object_agg(name, setting) FROM pg_settings
   WHERE name IN ('shared_preload_libraries', 'max_locks_per_transaction', 'max_prepared_transactions', 'max_worker_processes'))
 )::text, 'UTF8'), 'hex') AS answer FROM pg_database d WHERE datname = 'template0'`, "\n", " ")

// singleAnswer finds the column "answer" in the output of a server in single-user mode (printatt in
// printtup.c).
var singleAnswer = regexp.MustCompile(`answer = "([0-9a-f]*)"`)

// askSingle runs a query in single-user mode, and returns its column "answer" without the hexadecimal encoding.
func (u *upgrader) askSingle(ctx context.Context, b Binaries, query string, args ...string) ([]byte, error) {
	args = append(append([]string{"--single"}, args...), "-c", "exit_on_error=on", "-c", "search_path=pg_catalog,pg_temp", "postgres")
	printed, err := u.tools.runPlain(ctx, "", strings.NewReader(query+"\n"), b.Program("postgres"), args...)
	if err != nil {
		return nil, err
	}
	m := singleAnswer.FindStringSubmatch(printed)
	if m == nil {
		return nil, errors.New("a server in single-user mode has not answered a query")
	}
	return hex.DecodeString(m[1])
}

// askStopped returns the facts of a stopped primary.
func (u *upgrader) askStopped(ctx context.Context) (f upgradeFacts, err error) {
	args, err := u.conf.Args()
	if err != nil {
		return f, err
	}
	text, err := u.askSingle(ctx, u.programs.ofData(), upgradeFactsSQL, args...)
	if err != nil {
		return f, err
	}
	return f, json.Unmarshal(text, &f)
}

// askRunning returns the facts of a running server.
func (u *upgrader) askRunning(ctx context.Context) (f upgradeFacts, err error) {
	conn, err := u.host.ConnectSafely(ctx)
	if err != nil {
		return f, err
	}
	defer conn.Close(ctx) //nolint:errcheck // it was only read
	var text []byte
	if err := conn.QueryRow(ctx, "SELECT decode(answer, 'hex') FROM ("+upgradeFactsSQL+") facts").Scan(&text); err != nil {
		return f, err
	}
	return f, json.Unmarshal(text, &f)
}

// check returns an error if an upgrade would fail, or would lose something without an error.
func (f upgradeFacts) check(superuser string) error {
	switch {
	case f.Installer != superuser:
		return fmt.Errorf("pg_upgrade must connect as the role that initdb has created; set superuser to %q", f.Installer)
	case f.Slots != "":
		return fmt.Errorf("the logical replication slots %s would be lost; let their clients read all changes, and drop the slots", f.Slots)
	case f.Subscriptions != "":
		return fmt.Errorf("the subscriptions %s would lose their position; drop them, and create them again after the upgrade", f.Subscriptions)
	}
	return nil
}

// localeOptions returns the options of initdb for the encoding and the locale.
func (f upgradeFacts) localeOptions() []string {
	t := f.Template
	args := []string{"--encoding=" + f.Encoding, "--lc-collate=" + t.Collate, "--lc-ctype=" + t.CType}
	switch t.Provider {
	case "i":
		args = append(args, "--locale-provider=icu", "--icu-locale="+cmp.Or(t.Locale, t.ICULocale))
	case "b":
		args = append(args, "--locale-provider=builtin", "--builtin-locale="+t.Locale)
	}
	if t.ICURules != "" {
		args = append(args, "--icu-rules="+t.ICURules)
	}
	return args
}

// An UpgradeOutlook is what [Instance.CheckUpgrade] has found.
type UpgradeOutlook struct {
	Programs Binaries // of the new version
	Archive  []string // the commands and libraries that write or read a WAL archive
}

// wrongRulesSQL lists the lines of pg_hba.conf with which a server does not start.
const wrongRulesSQL = `SELECT encode(convert_to(coalesce(string_agg(line_number::text, ', '), ''), 'UTF8'), 'hex') AS answer FROM pg_hba_file_rules WHERE type IS NULL`

// CheckUpgrade returns an error if the running server cannot change to another major version: a primary by
// [Instance.Upgrade], a replica by a clone. It tries the new programs on an empty server in Config.State.
// Only one call may run at a time.
func (i *Instance) CheckUpgrade(ctx context.Context, major int) (UpgradeOutlook, error) {
	o, err := i.upgrader.checkUpgrade(ctx, major)
	return o, i.failed(err)
}

func (u *upgrader) checkUpgrade(ctx context.Context, major int) (o UpgradeOutlook, err error) {
	o.Programs, err = u.checkFilesFor(ctx, major)
	if err != nil {
		return o, err
	}
	facts, err := u.askRunning(ctx)
	if err != nil {
		return o, err
	}
	primary := !disk.HasEntry(u.data.Path(), "standby.signal")
	o.Archive = facts.Archive
	if err := facts.check(u.superuser); err != nil {
		return o, err
	}
	if primary {
		if err := u.checkArchive(ctx, facts); err != nil {
			return o, err
		}
	}
	trial := filepath.Join(u.data.State(), "upgrade-check")
	remove := func() error {
		return errors.Join(u.endServerIn(context.WithoutCancel(ctx), trial), u.data.DropScratch(trial))
	}
	if err := errors.Join(u.data.MakeState(), remove()); err != nil {
		return o, err
	}
	defer func() { err = errors.Join(err, remove()) }()
	if err := u.createLike(ctx, o.Programs, facts, []string{trial}); err != nil {
		return o, err
	}
	// This start also loads shared_preload_libraries.
	switch wrong, err := u.askSingle(ctx, o.Programs, wrongRulesSQL, "-F", "-D", trial, "-c", "hba_file="+facts.HBA); {
	case err != nil:
		return o, fmt.Errorf("PostgreSQL %d does not start: %w", major, err)
	case len(wrong) > 0:
		return o, fmt.Errorf("PostgreSQL %d does not accept these lines of %s: %s; correct them", major, facts.HBA, wrong)
	case !primary:
		return o, nil
	}
	return o, u.runUpgrade(ctx, o.Programs, trial, "--check")
}

// archivePatience is how long an upgrade waits for the archive to get all WAL of the primary.
const archivePatience = 30 * time.Second

var errNotArchived = errors.New("its WAL cannot be archived, and the new version would never archive it; repair archive_command first, or let it catch up")

// checkArchive returns an error unless the primary archives its present WAL in time. pg_stat_archiver does not
// show a command that hangs. pg_upgrade would wait for it when it stops the old server, while no node takes writes.
func (u *upgrader) checkArchive(ctx context.Context, facts upgradeFacts) error {
	if facts.ArchiveFails && datadir.HasUnarchived(u.data.Path()) {
		return errNotArchived
	}
	if !facts.Archives {
		return nil
	}
	conn, err := u.host.ConnectSafely(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)                                               //nolint:errcheck // all answers have arrived
	if _, err := conn.Exec(ctx, "SELECT pg_switch_wal()"); err != nil { // it marks the segment as ready (XLogWrite in xlog.c)
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, archivePatience, errNotArchived)
	defer cancel()
	waiting := datadir.Unarchived(u.data.Path())
	return wait.Until(ctx, 100*time.Millisecond, func() (bool, error) {
		return !slices.ContainsFunc(datadir.Unarchived(u.data.Path()), func(name string) bool { return slices.Contains(waiting, name) }), nil
	})
}

// checkFilesFor returns the programs of another major version, if the server's files allow an upgrade to it.
func (u *upgrader) checkFilesFor(ctx context.Context, major int) (Binaries, error) {
	if now := u.data.Major(); now == 0 || major <= now {
		return Binaries{}, fmt.Errorf("its data is of PostgreSQL %d, which cannot be upgraded to %d", now, major)
	}
	to, err := u.programs.of(major)
	if err != nil {
		return to, fmt.Errorf("the programs of PostgreSQL %d were not found; install them. If pg_bin or HELIOS_PG_BIN is set, "+
			"list both versions in pg_bin, as in %s:DIRECTORY, and restart the companion", major, u.programs.ofData().Dir)
	}
	for _, name := range []string{"pg_upgrade", "pg_basebackup", "pg_rewind", "pg_controldata"} {
		if !disk.Exists(to.Program(name)) {
			return to, fmt.Errorf("%s is missing; install all programs of PostgreSQL %d", to.Program(name), major)
		}
	}
	if err := errors.Join(u.checkPlacesFor(to), u.data.WholeReplacement(true).ListOld()); err != nil {
		return to, err
	}
	args, err := u.conf.Args()
	if err != nil {
		return to, err
	}
	// With -C, the server only reads its configuration (PostmasterMain in postmaster.c).
	if _, err := u.tools.runPlain(ctx, "", nil, to.Program("postgres"), append([]string{"-C", "port"}, args...)...); err != nil {
		return to, fmt.Errorf("PostgreSQL %d does not accept the configuration; remove or correct these parameters: %w", major, err)
	}
	return to, nil
}

// checkPlacesFor returns an error unless the server's volumes can take a copy of it for another version.
func (u *upgrader) checkPlacesFor(to Binaries) error {
	dir := u.data.RealDir()
	for _, path := range []string{u.data.Path(), dir, u.data.State(), to.Dir, u.programs.ofData().Dir} {
		if strings.ContainsAny(path, "\"$`\\\n") { // start_postmaster in server.c of pg_upgrade
			return fmt.Errorf("pg_upgrade would pass the path %q to a shell; use a path without quotes, backslashes and dollar signs", path)
		}
	}
	if kept := u.data.Former(); kept != "" {
		return fmt.Errorf("%s has the data of an earlier upgrade; remove it", kept)
	}
	if left := datadir.VersionDirs(dir, to.Major()); len(left) > 0 {
		return fmt.Errorf("%s is in the way of a tablespace; remove it, if an earlier upgrade has left it", left[0])
	}
	links := datadir.LinksOf(dir)
	tablespaces, err := datadir.Entries(filepath.Join(dir, "pg_tblspc"))
	for _, name := range tablespaces {
		if place := links["pg_tblspc/"+name]; place == "" || disk.IsBelow(place, dir) {
			return fmt.Errorf("the tablespace with the OID %s is inside the data directory; move it out", name)
		}
	}
	needs := []datadir.Need{{Dir: dir, Bytes: emptyServer}, {Dir: cmp.Or(u.data.WALPlace(), dir), Bytes: emptyServer}}
	for _, part := range append(datadir.VersionDirs(dir, u.data.Major()), dir+"/base", dir+"/pg_xact", dir+"/pg_multixact") {
		needs = append(needs, datadir.Need{Dir: part, Bytes: treeSize(part)})
	}
	return errors.Join(err, datadir.CheckSpace(needs))
}

// emptyServer is the space for the catalogs of a new server, and again for its first WAL.
const emptyServer = 64 << 20

// treeSize adds up the files below a directory. It skips those that a running server removes meanwhile.
func treeSize(dir string) (size int64) {
	_ = filepath.WalkDir(disk.Resolved(dir), func(_ string, e fs.DirEntry, err error) error {
		if err == nil {
			if info, err := e.Info(); err == nil {
				size += info.Size()
			}
		}
		return nil
	})
	return size
}
