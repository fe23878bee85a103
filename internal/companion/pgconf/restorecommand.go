package pgconf

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/restorecmd"
)

// The restore_command and similar commands of a detached server are wrapped, see package restorecmd. A wrapped value goes
// where it takes precedence over the operator's: into GateFile, into postgresql.auto.conf in place of
// the value there, or at the end of the command line.

// restoreFiles are the files of a wrapped command in the data directory.
var restoreFiles = []string{restorecmd.ScriptFile, restorecmd.NeededFile, restorecmd.LateFile}

// RestoreCommand returns the operator's restore_command; "" if there is none.
func (f *Files) RestoreCommand() (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	commands, err := f.commandsLocked()
	return commands[restorecmd.Setting], f.failed(err)
}

// commandsLocked returns the operator's values of those [restorecmd.Settings] that are not empty.
func (f *Files) commandsLocked() (map[string]string, error) {
	elsewhere, err := f.elsewhereLocked()
	commands := map[string]string{}
	for _, name := range restorecmd.Settings {
		command, ours := f.settings[name]
		if !ours {
			command = elsewhere[name]
		}
		if command != "" {
			commands[name] = command
		}
	}
	return commands, err
}

// BareCommands returns wrapped values for the commands in postgresql.auto.conf that are not wrapped yet.
func (f *Files) BareCommands() map[string]string {
	if !f.cfg.Detached {
		return nil
	}
	return f.changedCommands(restorecmd.Wrap)
}

// WrappedCommands returns the operator's values for the commands in postgresql.auto.conf that are wrapped.
func (f *Files) WrappedCommands() map[string]string {
	return f.changedCommands(func(_, value string) string { return restorecmd.Unwrap(value) })
}

// changedCommands returns the results of change for the commands in postgresql.auto.conf that it changes.
func (f *Files) changedCommands(change func(name, value string) string) map[string]string {
	text, _ := os.ReadFile(filepath.Join(f.data.Path(), AutoConf)) // the server reports a file that cannot be read
	values, changed := Parse(string(text)), map[string]string{}
	for _, name := range restorecmd.Settings {
		if value := change(name, values[name]); value != values[name] {
			changed[name] = value
		}
	}
	return changed
}

// prepareRestoreCommand is for a server that is about to start. It wraps the commands in
// postgresql.auto.conf, and removes what the calls of earlier servers have left.
func (f *Files) prepareRestoreCommand() (err error) {
	if bare := f.BareCommands(); len(bare) > 0 {
		err = f.ReplaceInAutoConf(bare)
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
