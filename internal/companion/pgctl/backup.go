package pgctl

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgconf"
)

// Files by which PostgreSQL knows that it starts from a backup, and how (continuous-archiving.html).
const (
	backupLabel    = "backup_label"
	usedLabel      = "backup_label.old" // the label after the recovery has begun
	recoverySignal = "recovery.signal"
	standbySignal  = "standby.signal"
)

// renewalFile is a file in the data directory while [Instance.Renew] is incomplete. Like GateFile, it is
// not part of backups.
const renewalFile = "pgsql_tmp.pgctl.renewal"

// IsBackup reports whether a data directory is a restored backup that no companion has run yet. Its
// recovery may have begun or ended. A backup that was started as a standby is a replica like any other,
// unless it has a recovery target.
func IsBackup(dir string) bool {
	has := func(name string) bool { return disk.HasEntry(dir, name) }
	switch {
	case !has(datadir.VersionFile):
		return false
	case has(renewalFile) || has(backupLabel):
		return true
	case has(standbySignal):
		setUpByCompanion := has(datadir.SettingsFile) && !lacksGateFile(dir)
		restored := has(recoverySignal) || !setUpByCompanion
		return restored && wantedTarget(dir) != ""
	}
	return has(recoverySignal) || (has(usedLabel) && lacksGateFile(dir))
}

// wantedTarget returns the recovery target that an operator has given to a backup, or "". PostgreSQL obeys
// it with either signal file. A standby that a companion has set up may only have copied the setting from its
// primary; it has GateFile.
func wantedTarget(dir string) string {
	if disk.HasEntry(dir, recoverySignal) || (disk.HasEntry(dir, standbySignal) && !disk.HasEntry(dir, datadir.GateFile)) {
		return readBackupConfig(dir).target()
	}
	return ""
}

// FollowsAServer reports whether a data directory is set up as the replica of a server, as by pg_basebackup -R. Until
// its first start it looks like a backup, but it must not become a cluster of its own.
func FollowsAServer(dir string) bool {
	follows := false
	for _, l := range readBackupConfig(dir).Lines {
		if l.Name == "primary_conninfo" && !pgconf.IsManaged(l.File) { // a backup of a companion's replica has the companion's line
			follows = l.Value != ""
		}
	}
	return follows && disk.HasEntry(dir, standbySignal) && !disk.HasEntry(dir, renewalFile)
}

// lacksGateFile reports whether the files of a companion's server have passed through a backup.
func lacksGateFile(dir string) bool {
	settings, err := os.ReadFile(filepath.Join(dir, datadir.SettingsFile))
	return err == nil && strings.Contains(string(settings), datadir.GateFile) && !disk.HasEntry(dir, datadir.GateFile)
}

// CheckJoinable returns an error if a data directory is a backup that is meant for a new cluster. As a
// member of an existing one, it would get all changes that its recovery is to leave out.
func CheckJoinable(dir, companionState string) error {
	if _, err := datadir.Entries(dir); err != nil {
		return fmt.Errorf("%w; give the directory to the user of PostgreSQL", err)
	}
	what := "has begun to become a new cluster"
	if target := wantedTarget(dir); target != "" {
		what = "is to be recovered up to " + target
	} else if !disk.HasEntry(dir, renewalFile) {
		return nil
	}
	return fmt.Errorf("the restored backup in %s %s, but this companion would be a member of an existing cluster; for a new cluster, "+
		"move %s away, and name no running member of the existing one in peers or join; for a replica, empty the data directory", dir, what, companionState)
}

// sourceSettings tie a server to the machine, the cluster or the archive of its source.
var sourceSettings = slices.Concat(pgconf.PlaceSettings, pgconf.OwnSettings, []string{
	"cluster_name", "stats_temp_directory", "ssl_crl_file", "ssl_crl_dir", "ssl_passphrase_command",
	"primary_conninfo", "primary_slot_name", "promote_trigger_file", "recovery_min_apply_delay", "sync_replication_slots",
	"synchronous_standby_names", "synchronized_standby_slots",
	"archive_mode", "archive_command", "archive_library", "basic_archive.archive_directory",
	"archive_cleanup_command", "recovery_end_command", // both may remove files from the archive
})

// targetSettings name the point at which a recovery ends.
var targetSettings = []string{"recovery_target", "recovery_target_lsn", "recovery_target_name", "recovery_target_time", "recovery_target_xid"}

// recoverySettings are needed until the end of the recovery of a backup.
var recoverySettings = slices.Concat(targetSettings, []string{"restore_command", pgconf.TimelineSetting, "recovery_target_action", "recovery_target_inclusive"})

// A backupConfig is the configuration in a restored backup.
type backupConfig struct {
	pgconf.Reader

	dir string
}

// readBackupConfig reads the configuration in a data directory. Command lines do not count: they are the
// source's, or those of a recovery.
func readBackupConfig(dir string) *backupConfig {
	c := &backupConfig{pgconf.Reader{RestoredIn: dir}, dir}
	c.Read(filepath.Join(dir, "postgresql.conf"), pgconf.MaxIncludes)
	c.Read(filepath.Join(dir, pgconf.AutoConf), pgconf.MaxIncludes)
	return c
}

// target returns the recovery target as a setting, or "".
func (c *backupConfig) target() string {
	set := c.Values()
	for _, name := range targetSettings {
		if set[name] != "" {
			return fmt.Sprintf("%s = '%s'", name, set[name])
		}
	}
	return ""
}

// isInside reports whether a file belongs to the backup. Any other file may be in use by its source.
func (c *backupConfig) isInside(file string) bool {
	return disk.IsBelow(disk.Resolved(file), disk.Resolved(c.dir))
}

// neededSettings are kept from the files of the source's companion, because the recovery or the data
// may depend on them.
var neededSettings = []string{
	"restore_command", "shared_preload_libraries", "wal_level", "track_commit_timestamp",
	"max_connections", "max_worker_processes", "max_prepared_transactions", "max_locks_per_transaction",
}

// leaves reports whether a line is gone after [Instance.Renew].
func leaves(l pgconf.Setting) bool {
	return slices.Contains(sourceSettings, l.Name) || slices.Contains(recoverySettings, l.Name) ||
		(pgconf.IsManaged(l.File) && !slices.Contains(neededSettings, l.Name))
}

// A Backup describes what [Instance.Renew] does with a restored backup.
type Backup struct {
	Recovery string            // how far the recovery goes, for operators
	Dropped  map[string]string // settings that are removed, with their values without passwords
	Kept     map[string]string // all other settings
	Problems []Problem         // all are fatal
}

// Backup describes the restored backup in the data directory. It changes nothing.
func (i *Instance) Backup() Backup {
	c := readBackupConfig(i.cfg.Dir)
	b := Backup{Recovery: c.recovery(), Dropped: map[string]string{}, Kept: map[string]string{}, Problems: c.problems()}
	for _, l := range c.Lines {
		if leaves(l) {
			b.Dropped[l.Name] = pgconf.Override{Value: l.Value}.Shown()
		} else {
			b.Kept[l.Name] = l.Value
		}
	}
	if i.Running() && !c.recovers() && !disk.HasEntry(c.dir, renewalFile) {
		b.Problems = append(b.Problems, Problem{
			What: "the server was restored from a backup of a cluster, and runs with the identity of that cluster",
			Hint: "stop it, and it gets an identity of its own; to adopt it as it is, move what it needs from " +
				filepath.Join(c.dir, datadir.SettingsFile) + " to postgresql.conf, and remove that file",
			Fatal: true,
		})
	}
	return b
}

// recovers reports whether the server is in archive recovery, or begins one at its next start.
func (c *backupConfig) recovers() bool {
	return disk.HasEntry(c.dir, recoverySignal) || disk.HasEntry(c.dir, standbySignal)
}

func (c *backupConfig) recovery() string {
	switch target := c.target(); {
	case c.recovers() && target != "":
		return "up to " + target
	case c.recovers() && c.Values()["restore_command"] != "":
		return "to the end of the archive"
	}
	return "to the end of its own WAL"
}

// problems returns the reasons why the backup cannot become a new cluster.
func (c *backupConfig) problems() []Problem {
	var found []Problem
	add := func(what, hint string) { found = append(found, Problem{What: what, Hint: hint, Fatal: true}) }
	if FollowsAServer(c.dir) {
		add("the data is set up as a replica of another server", "give its companion the peers of that server's cluster; to make a new cluster of it, rename "+
			standbySignal+" to "+recoverySignal+" in "+c.dir)
	}
	for _, name := range []string{"postgresql.conf", "pg_hba.conf"} {
		if path := filepath.Join(c.dir, name); !disk.Exists(path) || !c.isInside(path) {
			add("the backup has no "+name+" of its own", "copy the file of the source into "+c.dir)
		}
	}
	if place, other := datadir.SharedPlace(c.dir); place != "" {
		add(fmt.Sprintf("the backup has a link to %s, which belongs to the server in %s", place, other),
			"copy that directory too, and change the link in "+c.dir+"; the recovery would destroy the other server's files")
	}
	for _, l := range c.Lines {
		if leaves(l) && !c.isInside(l.File) {
			add(fmt.Sprintf("%s sets %s, and is outside the backup", l.File, l.Name), "include a copy of the file in "+c.dir+" instead")
		}
	}
	if target := c.target(); target != "" && !c.recovers() && disk.HasEntry(c.dir, backupLabel) {
		add("PostgreSQL would ignore "+target+", because there is no "+recoverySignal, "create that file in "+c.dir+", or remove the setting")
	}
	return found
}

// RestoredSetting is on in a cluster that was restored from the backup of one with a WAL archive.
const RestoredSetting = "helios.restored"

// dropSource removes the files of the source's companion and all sourceSettings from the configuration.
// It may be repeated after an interruption.
func (rs *restorer) dropSource() error {
	c := readBackupConfig(rs.data.Path())
	values, needed := c.Values(), map[string]string{}
	for _, l := range c.Lines {
		if pgconf.IsManaged(l.File) && slices.Contains(neededSettings, l.Name) {
			needed[l.Name] = values[l.Name]
		}
	}
	if values["archive_command"]+values["archive_library"]+values["restore_command"] != "" && values[RestoredSetting] == "" {
		needed[RestoredSetting] = "on"
	}
	err := rs.user.Edit(filepath.Join(c.dir, "postgresql.conf"), func(text string) string {
		text = withoutLines(text, func(line string) bool { return pgconf.IncludesFile(line, pgconf.SharedFile) })
		if text = pgconf.WithoutInclude(text); len(needed) > 0 {
			text += "\n# Settings of the cluster whose backup this was.\n" + pgconf.Text(needed)
		}
		return text
	})
	if err != nil {
		return err
	}
	for _, name := range pgconf.ManagedFiles {
		err = errors.Join(err, disk.IgnoreGone(disk.RemoveFile(filepath.Join(c.dir, name))))
	}
	return errors.Join(err, rs.dropLines(sourceSettings))
}

func withoutLines(text string, unwanted func(line string) bool) string {
	return strings.Join(slices.DeleteFunc(slices.Collect(strings.Lines(text)), unwanted), "")
}

// dropLines removes settings from the configuration files of a backup. It leaves no comment, because a
// value may contain a password.
func (rs *restorer) dropLines(names []string) error {
	for _, l := range readBackupConfig(rs.data.Path()).Lines {
		if !slices.Contains(names, l.Name) {
			continue
		}
		err := rs.user.Edit(l.File, func(text string) string {
			return withoutLines(text, func(line string) bool {
				name, _ := pgconf.ParseSetting(line)
				return name == l.Name
			})
		})
		if err != nil {
			return err
		}
	}
	return nil
}
