package pgconf

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/internal/companion/restorecmd"
)

// heldSeparator separates the operator's command line from the limits that a start has added. It is a
// custom setting, so PostgreSQL accepts it and stores it in postmaster.opts with the others.
const heldSeparator = "helios.held=on"

// heldArgsLocked returns the arguments that give the server its primary's limits where the settings
// file cannot: postgresql.auto.conf and the command line take precedence over that file, and the last
// argument wins. The operator's values stay where they are, and apply when the primary's are low enough.
// The commands of a standby on the command line are wrapped in the same way.
func (f *Files) heldArgsLocked() ([]string, error) {
	above, err := f.aboveOursLocked()
	if err != nil {
		return nil, err
	}
	var held []string
	for _, name := range slices.Sorted(maps.Keys(f.required)) {
		if value, ok := above[name]; ok && limitValue(value) < limitValue(f.required[name]) {
			held = append(held, "-c", name+"="+f.required[name])
		}
	}
	for _, name := range restorecmd.Settings {
		if command := parseArgs(f.args).set[name]; command != "" {
			held = append(held, "-c", name+"="+restorecmd.Wrap(name, command))
		}
	}
	if len(held) == 0 {
		return nil, nil
	}
	return append([]string{"-c", heldSeparator}, held...), nil
}

// aboveOursLocked returns the settings that take precedence over the settings file.
func (f *Files) aboveOursLocked() (map[string]string, error) {
	args, err := f.argsLocked()
	if err != nil {
		return nil, err
	}
	set := map[string]string{}
	readConfFile(filepath.Join(f.data.Path(), AutoConf), set)
	maps.Copy(set, parseArgs(args).set)
	return set, nil
}

// withoutHeld removes the arguments of heldArgsLocked from the command line of an earlier start.
func withoutHeld(args []string) []string {
	if n := slices.Index(args, heldSeparator); n > 0 {
		return args[:n-1]
	}
	return args
}

// raisedSettings are settings that Configure never lowers below the value in a detached server's
// own configuration. A server with more replication slots than max_replication_slots does not
// start.
var raisedSettings = []string{"max_wal_senders", "max_replication_slots"}

// ownLocked returns our settings, with higher values where the server's own configuration has them.
// The second result is that configuration.
func (f *Files) ownLocked() (settings, elsewhere map[string]string, err error) {
	settings = maps.Clone(f.settings)
	if !f.cfg.Detached {
		return settings, nil, nil
	}
	if elsewhere, err = f.elsewhereLocked(); err != nil {
		return nil, nil, err
	}
	f.fitKeepSize(settings, elsewhere)
	for _, name := range raisedSettings {
		if ours, ok := settings[name]; ok {
			settings[name] = larger(ours, elsewhere[name])
		}
	}
	return settings, elsewhere, nil
}

// raisedLocked returns the settings of ownLocked, with the primary's values where these are higher.
// The second result contains the primary's values of further settings: those that the server's own
// configuration sets too low for a replica.
func (f *Files) raisedLocked() (settings, required map[string]string, err error) {
	settings, elsewhere, err := f.ownLocked()
	if err != nil {
		return nil, nil, err
	}
	required = map[string]string{}
	for name, least := range f.required {
		if ours, ok := settings[name]; ok {
			settings[name] = larger(ours, least)
		} else if limitValue(cmp.Or(elsewhere[name], f.defaultSize(name))) < limitValue(least) {
			required[name] = least
		}
	}
	return settings, required, nil
}

// larger returns the larger one of two values of a setting.
func larger(a, b string) string {
	if SettingSize(b) > SettingSize(a) {
		return b
	}
	return a
}

// SettingSize returns the value of a setting as a number, for comparisons. Sizes are in MB. It
// returns 0 for a value that it cannot parse.
func SettingSize(value string) float64 {
	value = strings.TrimSpace(value)
	digits := strings.TrimRight(value, " kMGTB")
	n, err := strconv.ParseFloat(digits, 64)
	if err != nil {
		return 0
	}
	switch strings.TrimSpace(value[len(digits):]) {
	case "B":
		return n / (1 << 20)
	case "kB":
		return n / (1 << 10)
	case "GB":
		return n * (1 << 10)
	case "TB":
		return n * (1 << 20)
	}
	return n
}

// ControlNames maps lines of pg_controldata to the settings whose values on a replica must not be
// lower than on its primary. Otherwise the replica does not start (CheckRequiredParameterValues in
// xlogrecovery.c). On a replica, pg_control has the values of the primary.
var ControlNames = map[string]string{
	"max_connections setting":      "max_connections",
	"max_worker_processes setting": "max_worker_processes",
	"max_wal_senders setting":      "max_wal_senders",
	"max_prepared_xacts setting":   "max_prepared_transactions",
	"max_locks_per_xact setting":   "max_locks_per_transaction",
}

// defaultSize returns the default of a limit in the version of the server's data.
func (f *Files) defaultSize(name string) string {
	if name == "max_locks_per_transaction" && f.data.Major() >= 19 { // postgresql.conf.sample of 19
		return "128"
	}
	return defaultSizes[name]
}

// defaultSizes are the defaults for these settings up to PostgreSQL 18.
var defaultSizes = map[string]string{
	"max_connections": "100", "max_worker_processes": "8", "max_wal_senders": "10",
	"max_prepared_transactions": "0", "max_locks_per_transaction": "64",
}

// LimitNames returns the names of the settings in ControlNames.
func LimitNames() []string { return slices.Collect(maps.Values(ControlNames)) }

// ConfiguredLimits returns the limits with which the server would start if it needed none of its primary's.
func (f *Files) ConfiguredLimits() (map[string]int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.loadSettingsLocked(); err != nil {
		return nil, err
	}
	ours, elsewhere, err := f.ownLocked()
	if err != nil {
		return nil, err
	}
	above, err := f.aboveOursLocked()
	limits := map[string]int{}
	for _, name := range LimitNames() {
		limits[name] = limitValue(cmp.Or(above[name], ours[name], elsewhere[name], f.defaultSize(name)))
	}
	return limits, err
}

// limitValue parses an integer setting without a unit. It may be octal, hexadecimal or have a fraction
// (parse_int in guc.c). The result is 0 for a value that cannot be parsed.
func limitValue(value string) int {
	if n, err := strconv.ParseInt(strings.TrimSpace(value), 0, 32); err == nil {
		return int(n)
	}
	return int(SettingSize(value) + 0.5)
}

// FollowsPrimary reports whether a replica needs at least its primary's value of a parameter.
func FollowsPrimary(name string) bool { return defaultSizes[name] != "" }

// Require makes the next start use at least these values, which are those of the primary.
func (f *Files) Require(limits map[string]string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.required = limits
}
