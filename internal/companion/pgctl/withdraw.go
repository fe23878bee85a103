package pgctl

import (
	"context"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/companion/pgconf"
)

// Withdraw returns an adopted server to the configuration that it had before
// [pgconf.Files.KeepOriginal], and makes a running server read it. Settings that need a restart change
// only at the next one. A server that a companion has created has no earlier configuration. It keeps
// its settings, except those of the commit gate.
//
// Withdraw may be repeated after an error.
func (i *Instance) Withdraw(ctx context.Context) error {
	original, err := os.ReadFile(i.cfg.Original)
	if err != nil && !disk.Gone(err) {
		return i.failed(err)
	}
	adopted := err == nil
	if adopted {
		if err := i.alterSystem(ctx, pgconf.Parse(string(original))); err != nil {
			return i.failed(err)
		}
	}
	if err := i.changeAutoConf(ctx, i.conf.WrappedCommands()); err != nil {
		return i.failed(err)
	}
	if err := i.conf.DropOurSettings(adopted); err != nil {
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
	return i.failed(disk.RemoveFile(i.cfg.Original))
}

// alterSystem sets settings in postgresql.auto.conf.
func (i *Instance) alterSystem(ctx context.Context, settings map[string]string) error {
	if len(settings) == 0 {
		return nil
	}
	if !i.Running() {
		return i.conf.ReplaceInAutoConf(settings)
	}
	conn, err := i.Connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // the server may be stopping
	for _, name := range slices.Sorted(maps.Keys(settings)) {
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
