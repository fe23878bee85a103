package pgconf

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/companion/confline"
	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
	"github.com/heliosdb/helios/internal/companion/restorecmd"
)

// Unconfigure removes a setting that was given to [Files.Configure], so that the server's own
// configuration applies again. It reports whether there was such a setting.
func (f *Files) Unconfigure(name string) (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.loadSettingsLocked(); err != nil {
		return false, f.failed(err)
	}
	if _, ok := f.settings[name]; !ok {
		return false, nil
	}
	delete(f.settings, name)
	return true, f.failed(f.writeSettingsLocked())
}

// GateSettings are the settings in GateFile.
var GateSettings = []string{"synchronous_standby_names", "default_transaction_read_only", "synchronized_standby_slots", "helios.unconfirmed"}

// gateTitle begins GateFile.
const gateTitle = "# Not part of base backups.\n"

// requiredTitle begins the part of the settings file that depends on the primary. Every start as a
// replica writes this part anew.
const requiredTitle = "# A replica needs at least the values of its primary.\n"

// Configure changes settings of postgresql.conf. Settings that it does not name keep
// their values. A running server applies them at pgctl.Instance.Reload, or at its next start
// if PostgreSQL requires one.
//
// For a detached server the settings of earlier processes are kept too, and settings of
// ALTER SYSTEM take precedence.
func (f *Files) Configure(settings map[string]string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	missing := !disk.HasEntry(f.data.Path(), datadir.VersionFile) && !disk.HasEntry(f.data.Path(), "postgresql.conf")
	if !missing {
		if err := f.loadSettingsLocked(); err != nil {
			return f.failed(err)
		}
	}
	maps.Copy(f.settings, settings)
	if missing {
		return nil // Start writes the file
	}
	return f.failed(f.writeSettingsLocked())
}

// Settings returns the settings given to Configure and in the Config.
func (f *Files) Settings() (map[string]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	err := f.loadSettingsLocked()
	return maps.Clone(f.settings), f.failed(err)
}

// OwnSettings are kept when a data directory is moved, copied or restored. If a companion has created
// the server, only the settings file contains them.
var OwnSettings = []string{"listen_addresses", "unix_socket_directories", "ssl", "ssl_ca_file", "ssl_cert_file", "ssl_key_file"}

// loadSettingsLocked reads the settings that an earlier process has written for the same server. If
// the settings file was written for another server or directory, it reads only OwnSettings from it.
func (f *Files) loadSettingsLocked() error {
	if f.loaded || !f.cfg.Detached {
		return nil
	}
	content, err := os.ReadFile(filepath.Join(f.data.Path(), datadir.SettingsFile))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	f.loaded = true
	f.noteFileLocked()
	body, mine := strings.CutPrefix(string(content), f.settingsTitle())
	if !mine {
		others := Parse(string(content))
		for _, name := range OwnSettings {
			if _, ours := f.settings[name]; !ours && others[name] != "" {
				f.settings[name] = others[name]
			}
		}
		return nil
	}
	gate, err := os.ReadFile(filepath.Join(f.data.Path(), datadir.GateFile))
	if err != nil && !disk.Gone(err) {
		return err
	}
	body, required, _ := strings.Cut(body, requiredTitle)
	if f.required == nil {
		f.required = Parse(required)
	}
	saved := Parse(body)
	maps.Copy(saved, Parse(string(gate)))
	for _, name := range restorecmd.Settings {
		delete(saved, name) // it is derived from the operator's
	}
	maps.Copy(saved, f.settings)
	f.settings = saved
	return nil
}

// anyTitle is the beginning of every settings file.
const anyTitle = "# Written anew at every start"

// settingsTitle returns the first line of the settings file, which names its server.
// The text must not change, because the files of earlier releases have it.
func (f *Files) settingsTitle() string {
	if !f.cfg.Detached {
		return "# Written anew at every start.\n"
	}
	return fmt.Sprintf("# Written anew at every start, for %q in %q.\n", f.data.Name(), f.data.Path())
}

// writeSettingsLocked writes all settings. It also adds the include line to
// postgresql.conf if a clone has replaced that file.
func (f *Files) writeSettingsLocked() error {
	if err := f.loadSettingsLocked(); err != nil {
		return err
	}
	f.loaded = true
	files, err := f.settingsTextLocked()
	if err != nil {
		return err
	}
	for _, name := range []string{restorecmd.ScriptFile, datadir.GateFile, datadir.SettingsFile} { // each names the one before it
		text, ok := files[name]
		if !ok {
			continue
		}
		if err := f.writeData(name, text); err != nil {
			return err
		}
	}
	f.noteFileLocked()
	return f.includeSettingsLocked()
}

// writeData writes a file in the data directory. Like PostgreSQL, it lets the group read the file if the
// group may read the directory (initdb --allow-group-access), because backup programs may depend on it.
func (f *Files) writeData(name, text string) error {
	mode := fs.FileMode(0o600)
	if info, err := os.Stat(f.data.Path()); err == nil && info.Mode().Perm()&0o040 != 0 {
		mode = 0o640
	}
	return f.user.Replace(filepath.Join(f.data.Path(), name), strings.NewReader(text), mode, true)
}

// settingsTextLocked returns the content of our files, by name.
func (f *Files) settingsTextLocked() (map[string]string, error) {
	settings, required, err := f.raisedLocked()
	if err != nil {
		return nil, err
	}
	if !f.cfg.Detached {
		return map[string]string{datadir.SettingsFile: f.settingsTitle() + Text(settings)}, nil
	}
	gate := map[string]string{}
	for _, name := range GateSettings {
		if value, ok := settings[name]; ok {
			gate[name] = value
			delete(settings, name)
		}
	}
	text := f.settingsTitle() + Text(settings)
	if len(required) > 0 {
		text += requiredTitle + Text(required)
	}
	files := map[string]string{datadir.SettingsFile: text + "include_if_exists '" + datadir.GateFile + "'\n"}
	commands, err := f.commandsLocked()
	for name, command := range commands {
		gate[name] = restorecmd.Wrap(name, command)
	}
	if command := commands[restorecmd.Setting]; command != "" || disk.HasEntry(f.data.Path(), restorecmd.ScriptFile) {
		files[restorecmd.ScriptFile] = restorecmd.Script(cmp.Or(command, "exit 1"))
	}
	files[datadir.GateFile] = gateTitle + Text(gate)
	return files, err
}

// Text returns settings as lines of a configuration file, sorted by name.
func Text(settings map[string]string) string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		fmt.Fprintf(&b, "%s = %s\n", name, confline.Quote(settings[name]))
	}
	return b.String()
}

// Outdated reports whether our files would change if they were written again, because the server's
// own configuration has changed.
func (f *Files) Outdated() (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.loadSettingsLocked(); err != nil {
		return false, f.failed(err)
	}
	files, err := f.settingsTextLocked()
	for name, text := range files {
		now, readErr := os.ReadFile(filepath.Join(f.data.Path(), name))
		if err = errors.Join(err, disk.IgnoreGone(readErr)); string(now) != text {
			return true, f.failed(err)
		}
	}
	return len(f.BareCommands()) > 0, f.failed(err)
}

// noteFileLocked remembers the settings file, to notice when another process replaces it.
func (f *Files) noteFileLocked() {
	f.ownFile, _ = os.Stat(filepath.Join(f.data.Path(), datadir.SettingsFile)) // nil if it was removed meanwhile
}

// ChangedByOthers reports whether another process has replaced the settings file since
// f has read or written it. [Files.Configure] restores our settings.
func (f *Files) ChangedByOthers() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	now, err := os.Stat(filepath.Join(f.data.Path(), datadir.SettingsFile))
	if err != nil || f.ownFile == nil {
		return false
	}
	return !os.SameFile(f.ownFile, now) || !f.ownFile.ModTime().Equal(now.ModTime())
}

// includeSettingsLocked makes the settings file the last one that postgresql.conf
// includes, right after SharedFile.
func (f *Files) includeSettingsLocked() error {
	path, err := f.configFileLocked()
	if err != nil {
		return err
	}
	ours := datadir.SettingsFile
	if inside, err := postmaster.SameDir(filepath.Dir(path), f.data.Path()); err != nil || !inside {
		ours = filepath.Join(f.data.Path(), datadir.SettingsFile)
	}
	conf, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	include := "include_if_exists " + confline.Quote(ours) + "\n"
	if disk.Exists(filepath.Join(f.data.Path(), SharedFile)) {
		include = "include_if_exists " + confline.Quote(filepath.Join(filepath.Dir(ours), SharedFile)) + "\n" + include
	}
	if strings.HasSuffix(string(conf), "\n"+include) {
		return nil
	}
	// Remove every include line of this package: it may be in the middle of the file, or a clone may
	// have copied that of another server. Then add ours at the end.
	var kept strings.Builder
	for line := range strings.Lines(string(conf)) {
		if !includesSettings(line) && !IncludesFile(line, SharedFile) {
			kept.WriteString(line)
		}
	}
	text := kept.String()
	if !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	text += "\n" + include
	if err := f.user.Rewrite(path, text); err != nil {
		return fmt.Errorf("%w; add at the end of the file: %s", err, strings.ReplaceAll(strings.TrimSpace(include), "\n", " and then "))
	}
	return nil
}

// includesSettings reports whether a line of postgresql.conf includes a settings file of
// this package.
func includesSettings(line string) bool { return IncludesFile(line, datadir.SettingsFile) }

// IncludesFile reports whether a line of postgresql.conf is our include line for the named file.
func IncludesFile(line, name string) bool {
	file, ok := strings.CutPrefix(strings.TrimSpace(line), "include_if_exists '")
	return ok && filepath.Base(strings.TrimSuffix(file, "'")) == name
}

// ReplaceOwnSettings replaces the addresses and certificates that the companion of a backup's source has
// written by those in own. A clone that has never started is such a backup too. The files change with the next Configure or Start.
func (f *Files) ReplaceOwnSettings(own func() map[string]string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.loadSettingsLocked(); err != nil || f.settings["listen_addresses"] == "" { // an adopted server has none
		return f.failed(err)
	}
	maps.DeleteFunc(f.settings, func(name, _ string) bool { return slices.Contains(OwnSettings, name) })
	maps.Copy(f.settings, own())
	maps.Copy(f.settings, f.baseSettings())
	return nil
}

// Reset forgets all that was read from the data directory, and writes these settings.
func (f *Files) Reset(settings map[string]string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.settings, f.required, f.args, f.loaded = f.baseSettings(), nil, nil, true
	maps.Copy(f.settings, f.cfg.Settings)
	maps.Copy(f.settings, settings)
	return errors.Join(f.writeSettingsLocked(), disk.SyncFiles(f.data.Path(), datadir.SettingsFile, datadir.GateFile, "postgresql.conf"))
}

// FirstSettings returns the content of the settings file for a data directory that is being created.
func (f *Files) FirstSettings() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.settingsTitle() + Text(f.settings)
}

// Planned returns the server's own configuration, and our settings as they would be after Configure.
// It changes nothing.
func (f *Files) Planned(settings map[string]string) (now, then map[string]string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	err = f.loadSettingsLocked()
	saved := f.settings
	f.settings = maps.Clone(saved)
	maps.Copy(f.settings, settings)
	then, _, raiseErr := f.raisedLocked()
	now, elsewhereErr := f.elsewhereLocked()
	f.settings = saved
	return now, then, cmp.Or(err, raiseErr, elsewhereErr)
}

// Launch writes all settings, and calls start with the server's command line and its
// unix_socket_directories. No setting changes until start returns, so start must not call a method of f.
func (f *Files) Launch(start func(args []string, sockets string) error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := errors.Join(f.writeSettingsLocked(), f.prepareRestoreCommand()); err != nil {
		return err
	}
	args, err := f.argsLocked()
	if err != nil {
		return err
	}
	held, err := f.heldArgsLocked()
	if err != nil {
		return err
	}
	return start(append(args, held...), f.settings["unix_socket_directories"])
}
