package pgctl

import (
	"context"
	"maps"
	"os"
	"path/filepath"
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
		if err := i.restoreOverrides(ctx, pgconf.Parse(string(original))); err != nil {
			return i.failed(err)
		}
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
	return i.failed(os.Remove(i.cfg.Original))
}

// restoreOverrides sets settings of ALTER SYSTEM again.
func (i *Instance) restoreOverrides(ctx context.Context, settings map[string]string) error {
	if len(settings) == 0 {
		return nil
	}
	names := slices.Sorted(maps.Keys(settings))
	if !i.Running() {
		path := filepath.Join(i.cfg.Dir, pgconf.AutoConf)
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		now := pgconf.Parse(string(text))
		maps.DeleteFunc(settings, func(name, value string) bool { return now[name] == value })
		return i.user.Rewrite(path, string(text)+pgconf.Text(settings))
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
