package pgconf

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// SharedFile is the file in the data directory with the parameters that all servers of a cluster
// share. postgresql.conf includes it right before the settings given to Configure.
const SharedFile = "helios.parameters.conf"

// sharedTitle returns the first line of SharedFile. It names the server and its version, because
// another server may not start with the same values.
func (f *Files) sharedTitle() string {
	return fmt.Sprintf("# Change these with helios parameters. Checked for %q with PostgreSQL %d.\n", f.data.Name(), f.cfg.Programs().Major())
}

// Shared returns the parameters in [SharedFile]. own is false if the file was written for another
// server or version, such as the source of a clone.
func (f *Files) Shared() (parameters map[string]string, own bool, err error) {
	text, err := os.ReadFile(filepath.Join(f.data.Path(), SharedFile))
	return Parse(string(text)), disk.Gone(err) || strings.HasPrefix(string(text), f.sharedTitle()), f.failed(disk.IgnoreGone(err))
}

// WriteShared replaces the parameters in [SharedFile], and reports whether a file has changed. A
// running server applies them at pgctl.Instance.Reload.
func (f *Files) WriteShared(parameters map[string]string) (changed bool, err error) {
	text := f.sharedTitle() + Text(parameters)
	old, err := os.ReadFile(filepath.Join(f.data.Path(), SharedFile))
	if disk.Gone(err) && len(parameters) == 0 {
		return false, nil
	}
	others := f.ChangedByOthers()
	f.mu.Lock()
	defer f.mu.Unlock()
	if string(old) == text && f.includesSharedLocked() {
		return false, nil
	}
	if err := f.writeData(SharedFile, text); err != nil {
		return false, f.failed(err)
	}
	if others { // the guard may have turned writes off
		return true, f.failed(f.includeSettingsLocked())
	}
	return true, f.failed(f.writeSettingsLocked()) // some of our settings depend on these parameters
}

func (f *Files) includesSharedLocked() bool {
	path, err := f.configFileLocked()
	if err != nil {
		return false
	}
	conf, err := os.ReadFile(path)
	if err != nil {
		return false
	}
	for line := range strings.Lines(string(conf)) {
		if IncludesFile(line, SharedFile) {
			return true
		}
	}
	return false
}

// hbaFile returns the path of the server's pg_hba.conf (SelectConfigFiles in guc.c).
func (f *Files) hbaFile() (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	set, err := f.elsewhereLocked()
	if err != nil {
		return "", err
	}
	args, err := f.argsLocked()
	return f.InData(cmp.Or(set["hba_file"], filepath.Join(parseArgs(args).dir, "pg_hba.conf"))), err
}

// InData returns the absolute form of a path that is relative to the data directory.
func (f *Files) InData(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(f.data.Path(), path)
}

// ReadHBA returns the content of the server's pg_hba.conf, and the time of its last change.
func (f *Files) ReadHBA() (text string, changed time.Time, err error) {
	path, err := f.hbaFile()
	if err != nil {
		return "", changed, f.failed(err)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return "", changed, f.failed(err)
	}
	info, err := os.Stat(path)
	if err != nil {
		return "", changed, f.failed(err)
	}
	return string(content), info.ModTime(), nil
}

// WriteHBA replaces the content of the server's pg_hba.conf atomically.
func (f *Files) WriteHBA(text string) error {
	path, err := f.hbaFile()
	if err != nil {
		return f.failed(err)
	}
	return f.failed(f.user.Rewrite(path, text))
}
