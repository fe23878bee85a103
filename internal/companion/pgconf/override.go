package pgconf

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/companion/disk"
)

// AutoConf is the file written by ALTER SYSTEM and by pg_basebackup --write-recovery-conf.
// PostgreSQL reads it after postgresql.conf and all included files.
const AutoConf = "postgresql.auto.conf"

// An Override is a setting that takes precedence over the one given to Configure.
type Override struct {
	Name, Value string
	By          string // postgresql.auto.conf, or "the command line"
}

// passwords matches the secrets in a connection string of either format, such as password and sslpassword,
// and the value of PGPASSWORD.
var passwords = regexp.MustCompile(`(?i)((?:password|secret)\s*=\s*)('(?:[^'\\]|\\.)*'|(?:\\.|\S)+)|(://[^:/@\s]*:)[^@\s]*(@)`)

// Shown returns the value without passwords, for logs and reports.
func (o Override) Shown() string { return passwords.ReplaceAllString(o.Value, "$1$3…$4") }

// CommandLineName is the value of Override.By for a setting on the server's command line.
const CommandLineName = "the command line"

// CompanionSettings control replication and the commit gate. No other source may set
// them, even if the companion does not set them at the moment.
var CompanionSettings = []string{
	"primary_conninfo", "primary_slot_name", "synchronous_standby_names", "recovery_target_timeline",
	"recovery_target", "recovery_target_lsn", "recovery_target_name", "recovery_target_time", "recovery_target_xid",
}

// Overridden returns wrong settings from other sources, sorted by name. A setting is wrong if it
// takes precedence over ours, or if only the companion may set it. pgctl.Instance.ClearOverrides
// removes those in postgresql.auto.conf. Those on a command line have to be removed where the
// server is started.
func (f *Files) Overridden() ([]Override, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.loadSettingsLocked(); err != nil {
		return nil, f.failed(err)
	}
	args, err := f.argsLocked()
	if err != nil {
		return nil, f.failed(err)
	}
	text, err := os.ReadFile(filepath.Join(f.data.Path(), AutoConf))
	if err != nil && !disk.Gone(err) {
		return nil, f.failed(err)
	}
	ours, _, err := f.ownLocked() // a value below the primary's is the operator's, and applies later
	if err != nil {
		return nil, f.failed(err)
	}
	found := overrides(ours, Parse(string(text)), AutoConf)
	found = append(found, overrides(ours, parseArgs(args).set, CommandLineName)...)
	slices.SortStableFunc(found, func(a, b Override) int { return strings.Compare(a.Name, b.Name) })
	return found, nil
}

// overrides compares the settings of another source, which are in set, with our settings. It returns
// those that differ, and those that only the companion may set.
func overrides(settings, set map[string]string, by string) []Override {
	var found []Override
	for _, name := range slices.Sorted(maps.Keys(set)) {
		ours, mine := settings[name]
		differs := mine && ours != set[name]
		reserved := !mine && slices.Contains(CompanionSettings, name)
		if differs || reserved {
			found = append(found, Override{Name: name, Value: set[name], By: by})
		}
	}
	return found
}

// DropFromAutoConf removes settings from the file of a stopped server.
func (f *Files) DropFromAutoConf(entries []Override) error {
	return f.editAutoConf(func(name string) bool {
		return slices.ContainsFunc(entries, func(o Override) bool { return o.Name == name })
	}, "")
}

// ReplaceInAutoConf sets settings in the file of a stopped server.
func (f *Files) ReplaceInAutoConf(settings map[string]string) error {
	return f.editAutoConf(func(name string) bool { _, ok := settings[name]; return ok }, Text(settings))
}

// editAutoConf removes the lines of some settings from postgresql.auto.conf, and adds others at its end.
func (f *Files) editAutoConf(drop func(name string) bool, added string) error {
	path := filepath.Join(f.data.Path(), AutoConf)
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var kept strings.Builder
	for line := range strings.Lines(string(text)) {
		if name, _ := ParseSetting(line); !drop(name) {
			kept.WriteString(strings.TrimSuffix(line, "\n") + "\n")
		}
	}
	return f.user.Rewrite(path, kept.String()+added)
}
