package pgconf

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/disk"
)

// originalTitle is the first line of the file Config.Original.
const originalTitle = "# Settings of ALTER SYSTEM that were removed when the server was adopted.\n"

// KeepOriginal creates the file Config.Original, from which pgctl.Instance.Withdraw restores the
// configuration that the server had before its adoption. It must be called before the first Configure.
// If a companion has configured this server before, KeepOriginal creates no file and returns false.
func (f *Files) KeepOriginal() (noted bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.cfg.Original == "" || disk.Exists(f.cfg.Original) {
		return false, nil
	}
	content, err := os.ReadFile(filepath.Join(f.data.Path(), datadir.SettingsFile))
	if err != nil && !disk.Gone(err) {
		return false, f.failed(err)
	}
	if strings.HasPrefix(string(content), anyTitle) { // also if the directory was moved or copied
		return false, nil
	}
	return true, f.failed(f.user.WriteFile(f.cfg.Original, originalTitle))
}

// AreSettingsLost reports whether the settings file of a server that was not adopted is missing or damaged. It
// may have been the only place of OwnSettings.
func (f *Files) AreSettingsLost() bool {
	content, err := os.ReadFile(filepath.Join(f.data.Path(), datadir.SettingsFile))
	damaged := err == nil && !strings.HasPrefix(string(content), anyTitle)
	removed := disk.Gone(err) && disk.HasEntry(f.data.Path(), datadir.GateFile)
	return (damaged || removed) && !disk.Exists(f.cfg.Original)
}

// KeepOverrides adds removed settings of ALTER SYSTEM to the file Config.Original, if there is one.
// If the file already has a value for a setting, that value stays.
func (f *Files) KeepOverrides(removed []Override) error {
	content, err := os.ReadFile(f.cfg.Original)
	if err != nil {
		return disk.IgnoreGone(err)
	}
	kept := Parse(string(content))
	for _, o := range removed {
		if _, known := kept[o.Name]; !known {
			kept[o.Name] = o.Value
		}
	}
	return f.user.WriteFile(f.cfg.Original, originalTitle+Text(kept))
}

// DropOurSettings removes the files of this package, and the line that includes them. If the parameter
// all is false, it removes only the settings of the commit gate.
func (f *Files) DropOurSettings(all bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !all {
		if !disk.Exists(filepath.Join(f.data.Path(), datadir.SettingsFile)) {
			return nil // no companion has configured it
		}
		if err := f.loadSettingsLocked(); err != nil {
			return err
		}
		for _, name := range GateSettings {
			delete(f.settings, name)
		}
		if err := f.writeSettingsLocked(); err != nil {
			return err
		}
		return f.dropGateLocked()
	}
	path, err := f.configFileLocked()
	if err != nil {
		return err
	}
	conf, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if text := WithoutInclude(string(conf)); text != string(conf) {
		if err := f.user.Rewrite(path, text); err != nil {
			return err
		}
	}
	f.settings, f.required, f.loaded = f.baseSettings(), nil, false
	maps.Copy(f.settings, f.cfg.Settings)
	return f.removeData(append([]string{datadir.SettingsFile, datadir.GateFile}, restoreFiles...)...)
}

// dropGateLocked empties GateFile, and removes the script that it names. Without that file, the data
// would count as a backup.
func (f *Files) dropGateLocked() error {
	return errors.Join(f.writeData(datadir.GateFile, gateTitle), f.removeData(restoreFiles...))
}

// removeData removes files of the data directory, if they exist.
func (f *Files) removeData(names ...string) (err error) {
	for _, name := range names {
		err = errors.Join(err, disk.IgnoreGone(disk.RemoveFile(filepath.Join(f.data.Path(), name))))
	}
	return err
}

// WithoutInclude removes the line that includes our settings from postgresql.conf, together with the
// empty line that was added before it.
func WithoutInclude(conf string) string {
	var kept []string
	for line := range strings.Lines(conf) {
		if !includesSettings(line) {
			kept = append(kept, line)
		} else if n := len(kept); n > 0 && kept[n-1] == "\n" {
			kept = kept[:n-1]
		}
	}
	return strings.Join(kept, "")
}
