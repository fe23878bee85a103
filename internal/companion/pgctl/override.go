package pgctl

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/pgconf"
)

// ClearOverrides removes the settings that [pgconf.Files.Overridden] finds in
// postgresql.auto.conf, and returns them. For a running server it uses ALTER SYSTEM
// RESET, because the server may write the file itself. It also wraps the commands of a standby in that
// file. Call [Instance.Reload] afterwards.
func (i *Instance) ClearOverrides(ctx context.Context) ([]pgconf.Override, error) {
	if err := i.changeAutoConf(ctx, i.conf.BareCommands()); err != nil {
		return nil, i.failed(err)
	}
	found, err := i.conf.Overridden()
	if err != nil {
		return nil, err
	}
	found = slices.DeleteFunc(found, func(o pgconf.Override) bool { return o.By != pgconf.AutoConf })
	if len(found) == 0 {
		return nil, nil
	}
	if err := i.conf.KeepOverrides(found); err != nil {
		return nil, i.failed(err)
	}
	if i.Running() {
		return found, i.failed(i.resetSettings(ctx, found))
	}
	return found, i.failed(i.conf.DropFromAutoConf(found))
}

// changeAutoConf sets settings in postgresql.auto.conf. It writes the file itself
// if the server does not: a standby may accept no connection yet, and allow_alter_system may be off.
func (i *Instance) changeAutoConf(ctx context.Context, settings map[string]string) error {
	if i.alterSystem(ctx, settings) == nil {
		return nil
	}
	return i.conf.ReplaceInAutoConf(settings)
}

// resetSettings has the server remove settings from postgresql.auto.conf.
func (i *Instance) resetSettings(ctx context.Context, entries []pgconf.Override) error {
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
