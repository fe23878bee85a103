package pgctl

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// originalTitle is the first line of the file Config.Original.
const originalTitle = "# Settings of ALTER SYSTEM that were removed when the server was adopted.\n"

// KeepOriginal creates the file Config.Original, from which [Instance.Withdraw] restores the
// configuration that the server had before its adoption. It must be called before the first Configure.
// If a companion has configured this server before, KeepOriginal creates no file and returns false.
func (i *Instance) KeepOriginal() (noted bool, err error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.cfg.Original == "" || exists(i.cfg.Original) {
		return false, nil
	}
	content, err := os.ReadFile(filepath.Join(i.cfg.Dir, settingsFile))
	if err != nil && !gone(err) {
		return false, i.failed(err)
	}
	if strings.HasPrefix(string(content), anyTitle) { // also if the directory was moved or copied
		return false, nil
	}
	return true, i.failed(i.user.WriteFile(i.cfg.Original, originalTitle))
}

// keepOverrides adds removed settings of ALTER SYSTEM to the file Config.Original, if there is one.
// If the file already has a value for a setting, that value stays.
func (i *Instance) keepOverrides(removed []Override) error {
	content, err := os.ReadFile(i.cfg.Original)
	if err != nil {
		return ignoreGone(err)
	}
	kept := parseConf(string(content))
	for _, o := range removed {
		if _, known := kept[o.Name]; !known {
			kept[o.Name] = o.Value
		}
	}
	return i.user.WriteFile(i.cfg.Original, originalTitle+confText(kept))
}

// Withdraw returns an adopted server to the configuration that it had before
// [Instance.KeepOriginal], and makes a running server read it. Settings that need a restart change
// only at the next one. A server that a companion has created has no earlier configuration. It keeps
// its settings, except those of the commit gate.
//
// Withdraw may be repeated after an error.
func (i *Instance) Withdraw(ctx context.Context) error {
	original, err := os.ReadFile(i.cfg.Original)
	if err != nil && !gone(err) {
		return i.failed(err)
	}
	adopted := err == nil
	if adopted {
		if err := i.restoreOverrides(ctx, parseConf(string(original))); err != nil {
			return i.failed(err)
		}
	}
	if err := i.dropOurSettings(adopted); err != nil {
		return i.failed(err)
	}
	if i.Running() {
		if err := i.Reload(ctx); err != nil {
			return err
		}
	}
	if !adopted {
		return nil
	}
	return i.failed(os.Remove(i.cfg.Original))
}

// dropOurSettings removes the files of this package, and the line that includes them. If the parameter
// all is false, it removes only the settings of the commit gate.
func (i *Instance) dropOurSettings(all bool) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if !all {
		if !exists(filepath.Join(i.cfg.Dir, settingsFile)) {
			return nil // no companion has configured it
		}
		if err := i.loadSettingsLocked(); err != nil {
			return err
		}
		for _, name := range gateSettings {
			delete(i.settings, name)
		}
		return i.writeSettingsLocked()
	}
	path, err := i.configFileLocked()
	if err != nil {
		return err
	}
	conf, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if text := withoutInclude(string(conf)); text != string(conf) {
		if err := i.user.Rewrite(path, text); err != nil {
			return err
		}
	}
	i.settings, i.required, i.loaded = i.cfg.baseSettings(), nil, false
	maps.Copy(i.settings, i.cfg.Settings)
	for _, name := range []string{settingsFile, gateFile} {
		if err := os.Remove(filepath.Join(i.cfg.Dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// withoutInclude removes the line that includes our settings from postgresql.conf, together with the
// empty line that was added before it.
func withoutInclude(conf string) string {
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

// restoreOverrides sets settings of ALTER SYSTEM again.
func (i *Instance) restoreOverrides(ctx context.Context, settings map[string]string) error {
	if len(settings) == 0 {
		return nil
	}
	names := slices.Sorted(maps.Keys(settings))
	if !i.Running() {
		path := filepath.Join(i.cfg.Dir, autoConf)
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		now := parseConf(string(text))
		maps.DeleteFunc(settings, func(name, value string) bool { return now[name] == value })
		return i.user.Rewrite(path, string(text)+confText(settings))
	}
	conn, err := i.Connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // the server may be stopping
	for _, name := range names {
		// The statement takes no parameters.
		value := "'" + strings.ReplaceAll(settings[name], "'", "''") + "'"
		if strings.Contains(value, `\`) {
			value = "E" + strings.ReplaceAll(value, `\`, `\\`)
		}
		if _, err := conn.Exec(ctx, "ALTER SYSTEM SET "+pgx.Identifier{name}.Sanitize()+" = "+value); err != nil {
			return err
		}
	}
	return nil
}
