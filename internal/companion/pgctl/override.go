package pgctl

import (
	"context"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// autoConf is the file written by ALTER SYSTEM and by pg_basebackup --write-recovery-conf.
// PostgreSQL reads it after postgresql.conf and all included files.
const autoConf = "postgresql.auto.conf"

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

// commandLineName is the value of Override.By for a setting on the server's command line.
const commandLineName = "the command line"

// companionSettings control replication and the commit gate. No other source may set
// them, even if the companion does not set them at the moment.
var companionSettings = []string{
	"primary_conninfo", "primary_slot_name", "synchronous_standby_names", "recovery_target_timeline",
	"recovery_target", "recovery_target_lsn", "recovery_target_name", "recovery_target_time", "recovery_target_xid",
}

// Overridden returns wrong settings from other sources, sorted by name. A setting is wrong if it
// takes precedence over ours, or if only the companion may set it. [Instance.ClearOverrides]
// removes those in postgresql.auto.conf. Those on a command line have to be removed where the
// server is started.
func (i *Instance) Overridden() ([]Override, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := i.loadSettingsLocked(); err != nil {
		return nil, i.failed(err)
	}
	args, err := i.argsLocked()
	if err != nil {
		return nil, i.failed(err)
	}
	text, err := os.ReadFile(filepath.Join(i.cfg.Dir, autoConf))
	if err != nil && !gone(err) {
		return nil, i.failed(err)
	}
	ours, _, err := i.ownLocked() // a value below the primary's is the operator's, and applies later
	if err != nil {
		return nil, i.failed(err)
	}
	found := overrides(ours, parseConf(string(text)), autoConf)
	found = append(found, overrides(ours, parseArgs(args).set, commandLineName)...)
	slices.SortStableFunc(found, func(a, b Override) int { return strings.Compare(a.Name, b.Name) })
	return found, nil
}

// overrides compares the settings of another source, which are in set, with our settings. It returns
// those that differ, and those that only the companion may set.
func overrides(settings, set map[string]string, by string) []Override {
	var found []Override
	for _, name := range slices.Sorted(maps.Keys(set)) {
		ours, mine := settings[name]
		if (mine && ours != set[name]) || (!mine && slices.Contains(companionSettings, name)) {
			found = append(found, Override{Name: name, Value: set[name], By: by})
		}
	}
	return found
}

// ClearOverrides removes the settings that [Instance.Overridden] finds in
// postgresql.auto.conf, and returns them. For a running server it uses ALTER SYSTEM
// RESET, because the server may write the file itself. Call [Instance.Reload] afterwards.
func (i *Instance) ClearOverrides(ctx context.Context) ([]Override, error) {
	found, err := i.Overridden()
	if err != nil {
		return nil, err
	}
	found = slices.DeleteFunc(found, func(o Override) bool { return o.By != autoConf })
	if len(found) == 0 {
		return nil, nil
	}
	if err := i.keepOverrides(found); err != nil {
		return nil, i.failed(err)
	}
	if i.Running() {
		return found, i.failed(i.resetSettings(ctx, found))
	}
	return found, i.failed(i.dropFromAutoConf(found))
}

// resetSettings has the server remove settings from postgresql.auto.conf.
func (i *Instance) resetSettings(ctx context.Context, entries []Override) error {
	conn, err := i.ConnectSafely(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // the server may be stopping
	for _, o := range entries {
		if _, err := conn.Exec(ctx, "ALTER SYSTEM RESET "+pgx.Identifier{o.Name}.Sanitize()); err != nil {
			return err
		}
	}
	return nil
}

// dropFromAutoConf removes settings from the file of a stopped server.
func (i *Instance) dropFromAutoConf(entries []Override) error {
	path := filepath.Join(i.cfg.Dir, autoConf)
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var kept strings.Builder
	for line := range strings.Lines(string(text)) {
		name, _ := parseSetting(line)
		if !slices.ContainsFunc(entries, func(o Override) bool { return o.Name == name }) {
			kept.WriteString(line)
		}
	}
	return i.user.Rewrite(path, kept.String())
}
