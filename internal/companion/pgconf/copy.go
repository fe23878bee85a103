package pgconf

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
)

// serverFiles are the files in a data directory that PostgreSQL creates.
var serverFiles = []string{
	"PG_VERSION", "postmaster.pid", "postmaster.opts", "backup_label", "backup_label.old", "backup_manifest",
	"tablespace_map", "tablespace_map.old", "current_logfiles", "standby.signal", "recovery.signal", "recovery.done",
	"promote", "fallback_promote", "logrotate", datadir.CloneDoneFile,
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
		byServer := slices.Contains(serverFiles, e.Name()) ||
			strings.HasPrefix(e.Name(), "pg_internal") || strings.HasPrefix(e.Name(), datadir.SocketPrefix)
		if !e.Type().IsRegular() || byServer {
			continue
		}
		if info, err := e.Info(); err == nil && info.Size() <= datadir.MaxConfigFile {
			found = append(found, e.Name())
		}
	}
	return found, nil
}

// ConfigDirs returns the directories in a data directory that may contain configuration files for
// include_dir, such as conf.d: all that PostgreSQL has not created.
func ConfigDirs(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var found []string
	for _, e := range entries {
		if e.IsDir() && !isServerDir(e.Name()) && len(FilesIn(filepath.Join(dir, e.Name()))) > 0 {
			found = append(found, e.Name())
		}
	}
	return found, nil
}

// isServerDir reports whether PostgreSQL may have created the directory with this name in a data directory.
func isServerDir(name string) bool {
	return strings.HasPrefix(name, "pg") || slices.Contains([]string{"base", "global", "log"}, name)
}

// savedDir is the directory of SaveConfigFiles. savedDoneFile is a file in it that exists once
// the copy is complete.
const (
	savedDir      = "keep"
	savedDoneFile = ".complete"
)

// SaveConfigFiles saves our configuration files before pg_rewind replaces them.
func (f *Files) SaveConfigFiles() error {
	if err := f.data.MakeState(); err != nil {
		return err
	}
	dir := f.SavedDir()
	if err := errors.Join(f.data.DropScratch(dir), f.user.Mkdir(dir)); err != nil {
		return err
	}
	if err := f.copyConfigFiles(f.data.Path(), dir); err != nil {
		return err
	}
	return errors.Join(f.user.WriteFile(filepath.Join(dir, savedDoneFile), ""), disk.SyncDir(dir), disk.SyncDir(f.data.State()))
}

// RestoreConfigFiles restores the files that SaveConfigFiles has saved, even if the process that
// saved them has crashed. It does nothing if there is no complete copy.
func (f *Files) RestoreConfigFiles() error {
	dir := f.SavedDir()
	if _, err := os.Stat(filepath.Join(dir, savedDoneFile)); err != nil {
		if disk.Gone(err) {
			return nil
		}
		return err
	}
	if err := f.copyConfigFiles(dir, f.data.Path()); err != nil {
		return err
	}
	return errors.Join(disk.SyncDir(f.data.Path()), f.data.DropScratch(dir))
}

// copyConfigFiles copies configuration files to another directory and replaces existing
// ones.
func (f *Files) copyConfigFiles(from, to string) error {
	names, err := configFiles(from)
	if err != nil {
		return err
	}
	for _, name := range names {
		if name == savedDoneFile {
			continue
		}
		if err := f.user.Install(filepath.Join(from, name), filepath.Join(to, name)); err != nil {
			return err
		}
	}
	dirs, err := ConfigDirs(from)
	for _, name := range dirs {
		err = errors.Join(err, f.replaceConfigDir(filepath.Join(from, name), filepath.Join(to, name)))
	}
	return errors.Join(err, f.copyNamedFiles(from, to))
}

// copyNamedFiles copies the files in subdirectories of a data directory that its configuration includes or
// names, such as certificates. The server does not start without them.
func (f *Files) copyNamedFiles(from, to string) error {
	conf, err := f.ConfigFile()
	if err != nil {
		return err
	}
	within := func(path string) string { // from may be the former data, or the directory of SaveConfigFiles
		if rest, ok := strings.CutPrefix(f.InData(path), f.data.Path()+"/"); ok && !disk.IsBelow(path, from) {
			return filepath.Join(from, rest)
		}
		return path
	}
	var r Reader
	r.Read(within(conf), MaxIncludes)
	r.Read(filepath.Join(from, AutoConf), MaxIncludes)
	for name, value := range r.Values() {
		if strings.HasSuffix(name, "_file") && name != "external_pid_file" && value != "" {
			r.files = append(r.files, value)
		}
	}
	for _, path := range r.files {
		path = within(path)
		dir, inside := strings.CutPrefix(disk.Resolved(filepath.Dir(path)), disk.Resolved(from)+"/")
		ofDatabases := disk.IsBelow(dir, "base") || disk.IsBelow(dir, "global") // these files are never mixed
		if !inside || ofDatabases || !disk.Exists(path) {
			continue
		}
		err = errors.Join(err, f.installUnlessEqual(path, filepath.Join(to, dir, filepath.Base(path))))
	}
	return err
}

// installUnlessEqual is like Install, and creates missing directories. An absolute link stays a link. A target
// with the same content is left alone, because it may be on a read-only volume.
func (f *Files) installUnlessEqual(from, to string) error {
	want, err := os.ReadFile(from)
	if has, missing := os.ReadFile(to); err != nil || (missing == nil && bytes.Equal(has, want)) {
		return err
	}
	if err := f.user.MkdirAll(filepath.Dir(to)); err != nil {
		return err
	}
	if target, notLink := os.Readlink(from); notLink == nil && filepath.IsAbs(target) {
		return datadir.SetLink(to, target)
	}
	return errors.Join(f.user.Install(from, to), disk.SyncDir(filepath.Dir(to)))
}

// replaceConfigDir replaces a directory for include_dir by a copy of another one.
func (f *Files) replaceConfigDir(from, to string) error {
	if err := f.user.Mkdir(to); err != nil {
		return err
	}
	for _, file := range FilesIn(to) {
		if err := disk.RemoveFile(file); err != nil {
			return err
		}
	}
	for _, file := range FilesIn(from) {
		if err := f.user.Install(file, filepath.Join(to, filepath.Base(file))); err != nil {
			return err
		}
	}
	return disk.SyncDir(to)
}

// CopyOwnConfiguration gives new files the configuration of this server, and its last command line. Links
// such as server.crt stay links.
func (f *Files) CopyOwnConfiguration(to string) error {
	from := f.data.ConfiguredDir()
	all, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, e := range all {
		target, notLink := os.Readlink(filepath.Join(from, e.Name()))
		info, missing := os.Stat(filepath.Join(from, e.Name()))
		workingLink := notLink == nil && missing == nil
		if workingLink && (info.Mode().IsRegular() || !isServerDir(e.Name())) {
			err = errors.Join(err, datadir.SetLink(filepath.Join(to, e.Name()), target))
		}
	}
	return errors.Join(err, f.copyConfigFiles(from, to), disk.IgnoreGone(f.user.Install(filepath.Join(from, datadir.OptsFile), filepath.Join(to, datadir.OptsFile))))
}

// SavedDir returns the directory to which [Files.SaveConfigFiles] copies.
func (f *Files) SavedDir() string { return filepath.Join(f.data.State(), savedDir) }
