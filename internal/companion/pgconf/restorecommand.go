package pgconf

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/restorecmd"
)

// The restore_command of a detached server is wrapped, see package restorecmd. The wrapped value goes
// where it takes precedence over the operator's: into GateFile, into postgresql.auto.conf in place of
// the value there, or at the end of the command line.

// restoreFiles are the files of a wrapped command in the data directory.
var restoreFiles = []string{restorecmd.ScriptFile, restorecmd.NeededFile, restorecmd.LateFile}

// RestoreCommand returns the operator's restore_command; "" if there is none.
func (f *Files) RestoreCommand() (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	command, err := f.restoreCommandLocked()
	return command, f.failed(err)
}

func (f *Files) restoreCommandLocked() (string, error) {
	if command, ours := f.settings[restorecmd.Setting]; ours {
		return command, nil
	}
	elsewhere, err := f.elsewhereLocked()
	return elsewhere[restorecmd.Setting], err
}

// AutoRestoreCommand returns the value of restore_command in postgresql.auto.conf, as it is written there.
func (f *Files) AutoRestoreCommand() string {
	text, _ := os.ReadFile(filepath.Join(f.data.Path(), AutoConf)) // the server reports a file that cannot be read
	return Parse(string(text))[restorecmd.Setting]
}

// hasBareRestoreCommand reports whether postgresql.auto.conf has a command that must be wrapped.
func (f *Files) hasBareRestoreCommand() bool {
	value := f.AutoRestoreCommand()
	return f.cfg.Detached && value != restorecmd.Wrap(value)
}

// prepareRestoreCommand is for a server that is about to start. It wraps the command in
// postgresql.auto.conf, and removes what the calls of earlier servers have left.
func (f *Files) prepareRestoreCommand() (err error) {
	if f.hasBareRestoreCommand() {
		err = f.ReplaceInAutoConf(map[string]string{restorecmd.Setting: restorecmd.Wrap(f.AutoRestoreCommand())})
	}
	copies, _ := fs.Glob(os.DirFS(f.data.Path()), restorecmd.CopyPattern) // the pattern is well-formed
	return errors.Join(err, f.removeData(copies...))
}

// SetArchiveNeeded says whether only the archive has the next WAL of the standby. While that is so,
// restore_command gets more time. A command that was given up gets one more try.
func (f *Files) SetArchiveNeeded(needed bool) error {
	dir := f.data.Path()
	switch {
	case needed == disk.HasEntry(dir, restorecmd.NeededFile), !disk.HasEntry(dir, restorecmd.ScriptFile):
		return nil
	case needed:
		return f.failed(errors.Join(f.writeData(restorecmd.NeededFile, ""), f.removeData(restorecmd.LateFile)))
	}
	return f.failed(f.removeData(restorecmd.NeededFile))
}
