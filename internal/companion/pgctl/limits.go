package pgctl

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgconf"
)

// requirePrimarys makes sure that the server can start: the next start uses at least the values of
// primarysLimits.
func (i *Instance) requirePrimarys(ctx context.Context) error {
	required, err := i.primarysLimits(ctx)
	if err != nil {
		return err
	}
	i.conf.Require(required)
	return nil
}

// primarysLimits returns the values of the settings in ControlNames with which the server's WAL was
// written. A replica always needs them. A primary needs them to restore its prepared transactions
// (RecoverPreparedTransactions in twophase.c): it may have got higher values than its own while it was a
// replica. For a primary that certainly has no such transactions it returns none, so that an operator can
// lower the values.
func (i *Instance) primarysLimits(ctx context.Context) (map[string]string, error) {
	if !i.cfg.Detached || (!disk.Exists(filepath.Join(i.cfg.Dir, "standby.signal")) && !i.mayHavePrepared()) {
		return map[string]string{}, nil
	}
	out, err := i.user.Output(ctx, i.Binaries().Program("pg_controldata"), "--pgdata", i.cfg.Dir)
	if err != nil {
		return nil, err
	}
	return limitsIn(out), nil
}

// limitsIn returns the settings of ControlNames in an output of pg_controldata.
func limitsIn(control string) map[string]string {
	limits := map[string]string{}
	for line := range strings.Lines(control) {
		label, value, _ := strings.Cut(line, ":")
		if name, ok := pgconf.ControlNames[strings.TrimSpace(label)]; ok {
			limits[name] = strings.TrimSpace(value)
		}
	}
	return limits
}

// mayHavePrepared reports whether a stopped server may have prepared transactions. After a clean shutdown
// each of them has a file. After a crash they may be in the WAL only.
func (i *Instance) mayHavePrepared() bool {
	files, err := os.ReadDir(filepath.Join(i.cfg.Dir, "pg_twophase"))
	return err == nil && (len(files) > 0 || !i.IsShutDown())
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
		if pgconf.SettingSize(value) < pgconf.SettingSize(limits[name]) {
			low = append(low, fmt.Sprintf("%s = %s, on the primary %s", name, value, limits[name]))
		}
		return nil
	})
	return low, i.failed(err)
}
