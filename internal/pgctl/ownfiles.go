package pgctl

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/durable"
)

// maxConfigFile is the largest size of a configuration file.
const maxConfigFile = 4 << 20

// serverFiles are the files in a data directory that PostgreSQL creates.
var serverFiles = []string{
	"PG_VERSION", "postmaster.pid", "postmaster.opts", "backup_label", "backup_label.old", "backup_manifest",
	"tablespace_map", "tablespace_map.old", "current_logfiles", "standby.signal", "recovery.signal", "recovery.done",
	"promote", "fallback_promote", "logrotate", cloneMark,
}

// configFiles returns the configuration files in a data directory: all files that PostgreSQL
// has not created, such as postgresql.conf, pg_hba.conf and certificates. A rewind or a
// copy replaces them by those of the source.
func configFiles(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var found []string
	for _, e := range entries {
		if !e.Type().IsRegular() || slices.Contains(serverFiles, e.Name()) ||
			strings.HasPrefix(e.Name(), "pg_internal") || strings.HasPrefix(e.Name(), socketPrefix) {
			continue
		}
		if info, err := e.Info(); err == nil && info.Size() <= maxConfigFile {
			found = append(found, e.Name())
		}
	}
	return found, nil
}

// configDirs returns the directories in a data directory that may contain configuration files for
// include_dir, such as conf.d: all that PostgreSQL has not created.
func configDirs(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var found []string
	for _, e := range entries {
		if e.IsDir() && !isServerDir(e.Name()) && len(confFilesIn(filepath.Join(dir, e.Name()))) > 0 {
			found = append(found, e.Name())
		}
	}
	return found, nil
}

// isServerDir reports whether PostgreSQL may have created the directory with this name in a data directory.
func isServerDir(name string) bool {
	return strings.HasPrefix(name, "pg") || slices.Contains([]string{"base", "global", "log"}, name)
}

// savedDir is the directory of saveConfigFiles. savedMark is a file in it that marks the copy
// as complete.
const (
	savedDir  = "keep"
	savedMark = ".complete"
)

// saveConfigFiles saves our configuration files before pg_rewind replaces them.
func (i *Instance) saveConfigFiles() error {
	if err := i.makeState(); err != nil {
		return err
	}
	dir := filepath.Join(i.cfg.State, savedDir)
	if err := errors.Join(os.RemoveAll(dir), i.user.Mkdir(dir)); err != nil {
		return err
	}
	if err := i.copyConfigFiles(i.cfg.Dir, dir); err != nil {
		return err
	}
	return errors.Join(i.user.WriteFile(filepath.Join(dir, savedMark), ""), syncDir(dir), syncDir(i.cfg.State))
}

// restoreConfigFiles restores the files that saveConfigFiles has saved, even if the process that
// saved them has crashed. It does nothing if there is no complete copy.
func (i *Instance) restoreConfigFiles() error {
	dir := filepath.Join(i.cfg.State, savedDir)
	if _, err := os.Stat(filepath.Join(dir, savedMark)); err != nil {
		if gone(err) {
			return nil
		}
		return err
	}
	if err := i.copyConfigFiles(dir, i.cfg.Dir); err != nil {
		return err
	}
	return errors.Join(syncDir(i.cfg.Dir), os.RemoveAll(dir))
}

// copyConfigFiles copies configuration files to another directory and replaces existing
// ones.
func (i *Instance) copyConfigFiles(from, to string) error {
	names, err := configFiles(from)
	if err != nil {
		return err
	}
	for _, name := range names {
		if name == savedMark {
			continue
		}
		if err := i.installFile(filepath.Join(from, name), filepath.Join(to, name)); err != nil {
			return err
		}
	}
	dirs, err := configDirs(from)
	for _, name := range dirs {
		err = errors.Join(err, i.replaceConfigDir(filepath.Join(from, name), filepath.Join(to, name)))
	}
	return err
}

// replaceConfigDir replaces a directory for include_dir by a copy of another one.
func (i *Instance) replaceConfigDir(from, to string) error {
	if err := i.user.Mkdir(to); err != nil {
		return err
	}
	for _, file := range confFilesIn(to) {
		if err := os.Remove(file); err != nil {
			return err
		}
	}
	for _, file := range confFilesIn(from) {
		if err := i.installFile(file, filepath.Join(to, filepath.Base(file))); err != nil {
			return err
		}
	}
	return syncDir(to)
}

// installFile copies a file for the server's user, with its mode. It replaces the target
// atomically and durably.
func (i *Instance) installFile(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close() //nolint:errcheck // only read
	info, err := in.Stat()
	if err != nil {
		return err
	}
	return i.user.Replace(to, in, info.Mode().Perm(), true)
}

// syncDir flushes the entries of a directory to disk. A directory that is gone is no error.
func syncDir(dir string) error {
	return ignoreGone(durable.SyncDir(dir))
}
