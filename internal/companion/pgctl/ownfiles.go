package pgctl

import (
	"bytes"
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
	return errors.Join(err, i.copyNamedFiles(from, to))
}

// copyNamedFiles copies the files in subdirectories of a data directory that its configuration includes or
// names, such as certificates. The server does not start without them.
func (i *Instance) copyNamedFiles(from, to string) error {
	i.mu.Lock()
	conf, err := i.configFileLocked()
	i.mu.Unlock()
	if err != nil {
		return err
	}
	within := func(path string) string { // from may be the former data, or the directory of saveConfigFiles
		if rest, ok := strings.CutPrefix(i.inData(path), i.cfg.Dir+"/"); ok && !isBelow(path, from) {
			return filepath.Join(from, rest)
		}
		return path
	}
	var r confReader
	r.read(within(conf), maxIncludes)
	r.read(filepath.Join(from, autoConf), maxIncludes)
	for name, value := range r.values() {
		if strings.HasSuffix(name, "_file") && name != "external_pid_file" && value != "" {
			r.files = append(r.files, value)
		}
	}
	for _, path := range r.files {
		path = within(path)
		dir, inside := strings.CutPrefix(resolved(filepath.Dir(path)), resolved(from)+"/")
		if !inside || isBelow(dir, "base") || isBelow(dir, "global") || !exists(path) { // the files of databases are never mixed
			continue
		}
		err = errors.Join(err, i.installUnlessEqual(path, filepath.Join(to, dir, filepath.Base(path))))
	}
	return err
}

// installUnlessEqual is like installFile, and creates missing directories. An absolute link stays a link. A target
// with the same content is left alone, because it may be on a read-only volume.
func (i *Instance) installUnlessEqual(from, to string) error {
	want, err := os.ReadFile(from)
	if has, missing := os.ReadFile(to); err != nil || (missing == nil && bytes.Equal(has, want)) {
		return err
	}
	if err := i.user.MkdirAll(filepath.Dir(to)); err != nil {
		return err
	}
	if target, notLink := os.Readlink(from); notLink == nil && filepath.IsAbs(target) {
		return setLink(to, target)
	}
	return errors.Join(i.installFile(from, to), syncDir(filepath.Dir(to)))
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
