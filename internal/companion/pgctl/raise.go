package pgctl

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
)

// raisedSettings are settings that Configure never lowers below the value in a detached server's
// own configuration. A server with more replication slots than max_replication_slots does not
// start.
var raisedSettings = []string{"max_wal_senders", "max_replication_slots"}

// ownLocked returns our settings, with higher values where the server's own configuration has them.
// The second result is that configuration.
func (i *Instance) ownLocked() (settings, elsewhere map[string]string, err error) {
	settings = maps.Clone(i.settings)
	if !i.cfg.Detached {
		return settings, nil, nil
	}
	if elsewhere, err = i.elsewhereLocked(); err != nil {
		return nil, nil, err
	}
	i.fitKeepSize(settings, elsewhere)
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
func (i *Instance) raisedLocked() (settings, required map[string]string, err error) {
	settings, elsewhere, err := i.ownLocked()
	if err != nil {
		return nil, nil, err
	}
	required = map[string]string{}
	for name, least := range i.required {
		if ours, ok := settings[name]; ok {
			settings[name] = larger(ours, least)
		} else if limitValue(cmp.Or(elsewhere[name], i.defaultSize(name))) < limitValue(least) {
			required[name] = least
		}
	}
	return settings, required, nil
}

// larger returns the larger one of two values of a setting.
func larger(a, b string) string {
	if settingSize(b) > settingSize(a) {
		return b
	}
	return a
}

// settingSize returns the value of a setting as a number, for comparisons. Sizes are in MB. It
// returns 0 for a value that it cannot parse.
func settingSize(value string) float64 {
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

// controlNames maps lines of pg_controldata to the settings whose values on a replica must not be
// lower than on its primary. Otherwise the replica does not start (CheckRequiredParameterValues in
// xlogrecovery.c). On a replica, pg_control has the values of the primary.
var controlNames = map[string]string{
	"max_connections setting":      "max_connections",
	"max_worker_processes setting": "max_worker_processes",
	"max_wal_senders setting":      "max_wal_senders",
	"max_prepared_xacts setting":   "max_prepared_transactions",
	"max_locks_per_xact setting":   "max_locks_per_transaction",
}

// defaultSize returns the default of a limit in the version of the server's data.
func (i *Instance) defaultSize(name string) string {
	if name == "max_locks_per_transaction" && dataMajor(i.cfg.Dir) >= 19 { // postgresql.conf.sample of 19
		return "128"
	}
	return defaultSizes[name]
}

// defaultSizes are the defaults for these settings up to PostgreSQL 18.
var defaultSizes = map[string]string{
	"max_connections": "100", "max_worker_processes": "8", "max_wal_senders": "10",
	"max_prepared_transactions": "0", "max_locks_per_transaction": "64",
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// requirePrimarys makes sure that the server can start: the next start uses at least the values of
// primarysLimits.
func (i *Instance) requirePrimarys(ctx context.Context) error {
	required, err := i.primarysLimits(ctx)
	if err != nil {
		return err
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.required = required
	return nil
}

// primarysLimits returns the values of the settings in controlNames with which the server's WAL was
// written. A replica always needs them. A primary needs them to restore its prepared transactions
// (RecoverPreparedTransactions in twophase.c): it may have got higher values than its own while it was a
// replica. For a primary that certainly has no such transactions it returns none, so that an operator can
// lower the values.
func (i *Instance) primarysLimits(ctx context.Context) (map[string]string, error) {
	limits := map[string]string{}
	if !i.cfg.Detached || (!exists(filepath.Join(i.cfg.Dir, "standby.signal")) && !i.mayHavePrepared()) {
		return limits, nil
	}
	out, err := i.user.Output(ctx, i.Binaries().Program("pg_controldata"), "--pgdata", i.cfg.Dir)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(out) {
		label, value, _ := strings.Cut(line, ":")
		if name, ok := controlNames[strings.TrimSpace(label)]; ok {
			limits[name] = strings.TrimSpace(value)
		}
	}
	return limits, nil
}

// mayHavePrepared reports whether a stopped server may have prepared transactions. After a clean shutdown
// each of them has a file. After a crash they may be in the WAL only.
func (i *Instance) mayHavePrepared() bool {
	files, err := os.ReadDir(filepath.Join(i.cfg.Dir, "pg_twophase"))
	return err == nil && (len(files) > 0 || !i.isShutDown())
}

// LowLimits returns the settings that are lower on a running replica than on its primary. Since
// PostgreSQL 14, the replica then pauses its replay (RecoveryRequiresIntParameter in xlogrecovery.c). It
// continues after a restart, because Start raises these settings.
func (i *Instance) LowLimits(ctx context.Context, conn *pgx.Conn) ([]string, error) {
	limits, err := i.primarysLimits(ctx)
	if err != nil || len(limits) == 0 {
		return nil, i.failed(err)
	}
	rows, err := conn.Query(ctx, "SELECT name, setting FROM pg_settings WHERE name = ANY($1)", slices.Sorted(maps.Keys(limits)))
	if err != nil {
		return nil, i.failed(err)
	}
	var low []string
	var name, value string
	_, err = pgx.ForEachRow(rows, []any{&name, &value}, func() error {
		if settingSize(value) < settingSize(limits[name]) {
			low = append(low, fmt.Sprintf("%s = %s, on the primary %s", name, value, limits[name]))
		}
		return nil
	})
	return low, i.failed(err)
}
