package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/companion/confline"
	"github.com/heliosdb/helios/internal/wait"

	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
)

// settingsFile contains the settings given to Configure. postgresql.conf includes it
// last. Only the settings of ALTER SYSTEM are read after it.
const settingsFile = "pgctl.conf"

// gateFile contains the settings that make commits depend on a companion. The settings file of a
// detached server includes it. Base backups must not contain these settings. Otherwise a server that
// is restored without a companion would never finish a commit.
//
// PostgreSQL leaves files whose name begins with pgsql_tmp out of base backups (protocol.sgml,
// BASE_BACKUP), and so do common backup programs. A server deletes files with such names only in
// the directories for temporary files, so it keeps this one.
const gateFile = "pgsql_tmp." + settingsFile

// gateSettings are the settings in gateFile.
var gateSettings = []string{"synchronous_standby_names", "default_transaction_read_only", "synchronized_standby_slots", "helios.unconfirmed"}

// requiredTitle begins the part of the settings file that depends on the primary. Every start as a
// replica writes this part anew.
const requiredTitle = "# A replica needs at least the values of its primary.\n"

// Configure changes settings of postgresql.conf. Settings that it does not name keep
// their values. A running server applies them at [Instance.Reload], or at its next start
// if PostgreSQL requires one.
//
// For a detached server the settings of earlier processes are kept too, and settings of
// ALTER SYSTEM take precedence.
func (i *Instance) Configure(settings map[string]string) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	missing := !hasEntry(i.cfg.Dir, versionFile) && !hasEntry(i.cfg.Dir, "postgresql.conf")
	if !missing {
		if err := i.loadSettingsLocked(); err != nil {
			return i.failed(err)
		}
	}
	maps.Copy(i.settings, settings)
	if missing {
		return nil // Start writes the file
	}
	return i.failed(i.writeSettingsLocked())
}

// Settings returns the settings given to Configure and in the Config.
func (i *Instance) Settings() (map[string]string, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	err := i.loadSettingsLocked()
	return maps.Clone(i.settings), i.failed(err)
}

// ownSettings are kept when a data directory is moved, copied or restored. If a companion has created
// the server, only the settings file contains them.
var ownSettings = []string{"listen_addresses", "unix_socket_directories", "ssl", "ssl_ca_file", "ssl_cert_file", "ssl_key_file"}

// loadSettingsLocked reads the settings that an earlier process has written for the same server. If
// the settings file was written for another server or directory, it reads only ownSettings from it.
func (i *Instance) loadSettingsLocked() error {
	if i.loaded || !i.cfg.Detached {
		return nil
	}
	content, err := os.ReadFile(filepath.Join(i.cfg.Dir, settingsFile))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	i.loaded = true
	i.noteFileLocked()
	body, mine := strings.CutPrefix(string(content), i.settingsTitle())
	if !mine {
		others := parseConf(string(content))
		for _, name := range ownSettings {
			if _, ours := i.settings[name]; !ours && others[name] != "" {
				i.settings[name] = others[name]
			}
		}
		return nil
	}
	gate, err := os.ReadFile(filepath.Join(i.cfg.Dir, gateFile))
	if err != nil && !gone(err) {
		return err
	}
	body, required, _ := strings.Cut(body, requiredTitle)
	if i.required == nil {
		i.required = parseConf(required)
	}
	saved := parseConf(body)
	maps.Copy(saved, parseConf(string(gate)))
	maps.Copy(saved, i.settings)
	i.settings = saved
	return nil
}

// anyTitle is the beginning of every settings file.
const anyTitle = "# Written anew at every start"

// settingsTitle returns the first line of the settings file, which names its server.
// The text must not change, because the files of earlier releases have it.
func (i *Instance) settingsTitle() string {
	if !i.cfg.Detached {
		return "# Written anew at every start.\n"
	}
	return fmt.Sprintf("# Written anew at every start, for %q in %q.\n", i.cfg.Name, i.cfg.Dir)
}

// writeSettingsLocked writes all settings. It also adds the include line to
// postgresql.conf if a clone has replaced that file.
func (i *Instance) writeSettingsLocked() error {
	if err := i.loadSettingsLocked(); err != nil {
		return err
	}
	i.loaded = true
	files, err := i.settingsTextLocked()
	if err != nil {
		return err
	}
	for _, name := range []string{gateFile, settingsFile} { // settingsFile includes gateFile
		text, ok := files[name]
		if !ok {
			continue
		}
		if err := i.writeData(name, text); err != nil {
			return err
		}
	}
	i.noteFileLocked()
	return i.includeSettingsLocked()
}

// writeData writes a file in the data directory. Like PostgreSQL, it lets the group read the file if the
// group may read the directory (initdb --allow-group-access), because backup programs may depend on it.
func (i *Instance) writeData(name, text string) error {
	mode := fs.FileMode(0o600)
	if info, err := os.Stat(i.cfg.Dir); err == nil && info.Mode().Perm()&0o040 != 0 {
		mode = 0o640
	}
	return i.user.Replace(filepath.Join(i.cfg.Dir, name), strings.NewReader(text), mode, false)
}

// settingsTextLocked returns the content of our files, by name.
func (i *Instance) settingsTextLocked() (map[string]string, error) {
	settings, required, err := i.raisedLocked()
	if err != nil {
		return nil, err
	}
	if !i.cfg.Detached {
		return map[string]string{settingsFile: i.settingsTitle() + confText(settings)}, nil
	}
	gate := map[string]string{}
	for _, name := range gateSettings {
		if value, ok := settings[name]; ok {
			gate[name] = value
			delete(settings, name)
		}
	}
	text := i.settingsTitle() + confText(settings)
	if len(required) > 0 {
		text += requiredTitle + confText(required)
	}
	return map[string]string{
		gateFile:     "# Not part of base backups.\n" + confText(gate),
		settingsFile: text + "include_if_exists '" + gateFile + "'\n",
	}, nil
}

// confText returns settings as lines of a configuration file, sorted by name.
func confText(settings map[string]string) string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		fmt.Fprintf(&b, "%s = %s\n", name, confline.Quote(settings[name]))
	}
	return b.String()
}

// Outdated reports whether our files would change if they were written again, because the server's
// own configuration has changed.
func (i *Instance) Outdated() (bool, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := i.loadSettingsLocked(); err != nil {
		return false, i.failed(err)
	}
	files, err := i.settingsTextLocked()
	for name, text := range files {
		now, readErr := os.ReadFile(filepath.Join(i.cfg.Dir, name))
		if err = errors.Join(err, ignoreGone(readErr)); string(now) != text {
			return true, i.failed(err)
		}
	}
	return false, i.failed(err)
}

// noteFileLocked remembers the settings file, to notice when another process replaces it.
func (i *Instance) noteFileLocked() {
	i.ownFile, _ = os.Stat(filepath.Join(i.cfg.Dir, settingsFile)) // nil if it was removed meanwhile
}

// ChangedByOthers reports whether another process has replaced the settings file since
// this Instance has read or written it. [Instance.Configure] restores our settings.
func (i *Instance) ChangedByOthers() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	now, err := os.Stat(filepath.Join(i.cfg.Dir, settingsFile))
	return err == nil && i.ownFile != nil && (!os.SameFile(i.ownFile, now) || !i.ownFile.ModTime().Equal(now.ModTime()))
}

// includeSettingsLocked makes the settings file the last one that postgresql.conf
// includes, right after SharedFile.
func (i *Instance) includeSettingsLocked() error {
	path, err := i.configFileLocked()
	if err != nil {
		return err
	}
	ours := settingsFile
	if inside, err := postmaster.SameDir(filepath.Dir(path), i.cfg.Dir); err != nil || !inside {
		ours = filepath.Join(i.cfg.Dir, settingsFile)
	}
	conf, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	include := "include_if_exists " + confline.Quote(ours) + "\n"
	if exists(filepath.Join(i.cfg.Dir, SharedFile)) {
		include = "include_if_exists " + confline.Quote(filepath.Join(filepath.Dir(ours), SharedFile)) + "\n" + include
	}
	if strings.HasSuffix(string(conf), "\n"+include) {
		return nil
	}
	// Remove every include line of this package: it may be in the middle of the file, or a clone may
	// have copied that of another server. Then add ours at the end.
	var kept strings.Builder
	for line := range strings.Lines(string(conf)) {
		if !includesSettings(line) && !includesFile(line, SharedFile) {
			kept.WriteString(line)
		}
	}
	text := kept.String()
	if !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	text += "\n" + include
	if err := i.user.Rewrite(path, text); err != nil {
		return fmt.Errorf("%w; add at the end of the file: %s", err, strings.ReplaceAll(strings.TrimSpace(include), "\n", " and then "))
	}
	return nil
}

// includesSettings reports whether a line of postgresql.conf includes a settings file of
// this package.
func includesSettings(line string) bool { return includesFile(line, settingsFile) }

func includesFile(line, name string) bool {
	file, ok := strings.CutPrefix(strings.TrimSpace(line), "include_if_exists '")
	return ok && filepath.Base(strings.TrimSuffix(file, "'")) == name
}

// SetStandby makes the server a replica of the one at primaryConninfo from its next start
// on. If it already is a replica, it changes to the new primary after [Instance.Reload].
func (i *Instance) SetStandby(primaryConninfo string) error {
	set := map[string]string{"primary_conninfo": primaryConninfo}
	if i.PinnedTimeline() == 0 {
		set[timelineSetting] = "latest"
	}
	if err := i.Configure(set); err != nil {
		return err
	}
	return i.failed(i.writeData("standby.signal", ""))
}

// poll calls the function done every 1.5 ms until it returns true or an error, or until the server
// or ctx ends.
func (i *Instance) poll(ctx context.Context, done func() (bool, error)) error {
	return i.failed(wait.Until(ctx, pollInterval, func() (bool, error) {
		if ok, err := done(); ok || err != nil {
			return ok, err
		}
		select {
		case <-i.Done():
			return false, postmaster.ErrStopped
		default:
			return false, nil
		}
	}))
}

// pollInterval is the interval of poll. pg_ctl and pg_promote(wait => true) poll every
// 100 ms.
const pollInterval = 1500 * time.Microsecond
