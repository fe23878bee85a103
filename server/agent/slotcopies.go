package agent

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/server/internal/logical"
)

// copiesSQL returns whether a standby has copies, and whether hot_standby_feedback would be on without the file $1.
const copiesSQL = `
SELECT EXISTS (SELECT FROM pg_replication_slots WHERE synced AND NOT temporary),
       CASE WHEN right(sourcefile, length($1)) = $1
            THEN coalesce((SELECT setting ~* '^(on|t|y|1)' FROM pg_file_settings f
                            WHERE f.name = s.name AND f.sourcefile <> s.sourcefile ORDER BY seqno DESC LIMIT 1), false)
            ELSE setting = 'on' END
  FROM pg_settings s WHERE name = 'hot_standby_feedback'`

// synchronize makes a standby copy the logical slots of the primary while there are any. Only that same process
// can drop a copy, so it runs until the last one is gone (ReplicationSlotDrop in slot.c).
func (k *slotKeeper) synchronize(ctx context.Context, conn *pgx.Conn, primary failover.Member) error {
	if err := dropStandbySlots(ctx, conn, "true"); err != nil { // from its time as the primary
		return err
	}
	var hasCopies, wantsFeedback bool
	if err := conn.QueryRow(ctx, copiesSQL, datadir.SettingsFile).Scan(&hasCopies, &wantsFeedback); err != nil {
		return err
	}
	k.logical.forcedFeedback.Store(!wantsFeedback)
	if delayed := k.cfg.delay(k.host.current().facts) != ""; delayed && !hasCopies {
		return k.stopSynchronizing(ctx)
	}
	there, ready, err := k.preparePrimary(ctx, hasCopies)
	if err != nil || !ready {
		return err
	}
	if len(there) == 0 && !hasCopies {
		return k.stopSynchronizing(ctx)
	}
	// PostgreSQL copies no slot while one of its own has the same name. That is a slot which prepareStoredSlots
	// could not keep, for example because another program has started the server.
	own, err := failoverSlots(ctx, conn, "AND NOT synced AND NOT active")
	if err != nil {
		return err
	}
	for _, slot := range own {
		if !slices.Contains(there, slot) {
			continue
		}
		if _, err := conn.Exec(ctx, "SELECT pg_drop_replication_slot($1)", slot); err != nil {
			return err
		}
		k.log.InfoContext(ctx, "dropped the old copy of a logical replication slot", "slot", slot, "primary", primary.Name)
	}
	return k.configure(ctx, map[string]string{
		"sync_replication_slots": "on", "hot_standby_feedback": "on", "primary_slot_name": slotOf(standbySlotPrefix, k.cfg.Name),
		flushedSetting: "", // set while this server was the primary
	})
}

// preparePrimary returns the logical slots of the primary that are to survive a failover. It creates or drops the
// slot for this standby there. ready is false while that slot is missing.
func (k *slotKeeper) preparePrimary(ctx context.Context, hasCopies bool) (slots []string, ready bool, err error) {
	ready = true
	name := slotOf(standbySlotPrefix, k.cfg.Name)
	err = k.logical.upstream.do(ctx, func(conn *pgx.Conn) (err error) {
		if slots, err = failoverSlots(ctx, conn, ""); err != nil {
			return err
		}
		switch {
		case len(slots) > 0: // the primary's companion creates it
			return conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1)", name).Scan(&ready)
		case hasCopies:
			return createStandbySlot(ctx, conn, name)
		case k.synchronizesSlots(): // primary_slot_name still names it
			return nil
		}
		return dropStandbySlots(ctx, conn, "slot_name = $2", name)
	})
	return slots, ready, err
}

// stopSynchronizing removes the settings of synchronize from a running server.
func (k *slotKeeper) stopSynchronizing(ctx context.Context) error {
	if had, err := removeSyncSettings(k.pg); err != nil || !had {
		return err
	}
	notify(k.wake) // primary_conninfo depends on these settings
	return k.pg.Reload(ctx)
}

// removeSyncSettings lets the operator's values apply again. It reports whether there was anything to remove.
func removeSyncSettings(pg *pgctl.Instance) (bool, error) {
	settings, err := pg.Conf().Settings()
	if err != nil || settings["sync_replication_slots"] == "" {
		return false, err
	}
	if err := pg.Configure(map[string]string{"primary_slot_name": ""}); err != nil {
		return false, err
	}
	for _, name := range []string{"hot_standby_feedback", "sync_replication_slots"} {
		if _, err := pg.Conf().Unconfigure(name); err != nil {
			return false, err
		}
	}
	return true, nil
}

// keepStandbySlots looks after the slots on the primary that primary_slot_name names. A slot that a standby has used
// retains WAL, so it is replaced. A standby drops its slot itself when it has no copies left.
func (k *slotKeeper) keepStandbySlots(ctx context.Context, conn *pgx.Conn, wanted bool) error {
	names := []string{}
	for _, m := range k.cfg.State().Members {
		if !m.Witness && m.Name != k.cfg.Name {
			names = append(names, slotOf(standbySlotPrefix, m.Name))
		}
	}
	err := dropStandbySlots(ctx, conn, "(restart_lsn IS NOT NULL OR slot_name <> ALL ($2))", names)
	if err != nil || !wanted {
		return err
	}
	for _, name := range names {
		if err := createStandbySlot(ctx, conn, name); err != nil {
			return err
		}
	}
	return nil
}

// createStandbySlot creates a slot unless it exists.
func createStandbySlot(ctx context.Context, conn *pgx.Conn, name string) error {
	_, err := conn.Exec(ctx, `SELECT pg_create_physical_replication_slot($1) WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1)`, name)
	return err
}

// dropStandbySlots drops those slots for primary_slot_name that are not in use, and that meet a condition. Its arguments begin with $2.
func dropStandbySlots(ctx context.Context, conn *pgx.Conn, condition string, args ...any) error {
	_, err := conn.Exec(ctx, `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
		WHERE starts_with(slot_name::text, $1) AND NOT active AND `+condition, append([]any{standbySlotPrefix}, args...)...)
	return err
}

// tidyAfterStart removes what logical slots have left, if the server has started without wal_level = logical.
func (k *slotKeeper) tidyAfterStart(ctx context.Context, conn *pgx.Conn) error {
	if k.decodes || k.pg.Major() < 17 {
		return nil
	}
	return errors.Join(dropStandbySlots(ctx, conn, "true"), k.stopSynchronizing(ctx))
}

// beforeStart looks after the logical slots of a server that is about to start as a standby.
func (k *slotKeeper) beforeStart(ctx context.Context) {
	if !k.cfg.isReplica() || len(k.logical.keeper.Stored()) == 0 {
		return
	}
	if err := k.prepareStoredSlots(context.WithoutCancel(ctx)); err != nil { // ctx limits only the wait for the server
		k.log.WarnContext(ctx, "a step failed and will be repeated", "step", "slots", "error", err)
	}
}

// prepareStoredSlots makes the slots of a former primary count as copies. It drops the copies of a delayed standby, and of one
// whose wal_level was lowered while it was away. PostgreSQL would not start with them (RestoreSlotFromDisk in slot.c).
func (k *slotKeeper) prepareStoredSlots(ctx context.Context) error {
	control, err := k.pg.ControlData(ctx)
	if err != nil {
		return err
	}
	if !control.State.Replica() {
		if err := k.logical.keeper.MarkStored(); err != nil {
			return err
		}
	}
	level, err := k.pg.Conf().Configured(ctx, "wal_level")
	if err != nil {
		return err
	}
	if level == "logical" && k.cfg.ApplyDelay == 0 {
		if k.host.current().assignment.Primary.Name == k.cfg.Name { // it is about to be promoted
			return nil
		}
		return k.logical.keeper.KeepAsCopies(ctx)
	}
	_, err = removeSyncSettings(k.pg)
	return errors.Join(err, k.logical.keeper.DropCopyFiles(ctx))
}

// withdrawSlots removes what the companions have made for logical slots from a server that leaves them. Nothing would
// advance a copy, so it would retain WAL until the disk is full.
func (c Config) withdrawSlots(ctx context.Context, pg *pgctl.Instance) error {
	if _, err := removeSyncSettings(pg); err != nil {
		return err
	}
	keeper := logical.NewKeeper(c.keeperConfig(pg))
	standbySlots := storedStandbySlots(c.DataDir)
	if !pg.Running() {
		var err error
		for _, name := range standbySlots {
			err = errors.Join(err, datadir.DropSlot(c.DataDir, name))
		}
		if c.isReplica() {
			err = errors.Join(err, keeper.DropCopyFiles(ctx))
		}
		return err
	}
	hasCopies := c.isReplica() && len(keeper.Copies()) > 0
	if !hasCopies && len(standbySlots) == 0 {
		return nil
	}
	conn, err := pg.ConnectSafely(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)               //nolint:errcheck // nothing is left to be done
	for _, name := range standbySlots { // a standby that uses one streams again when it has left too
		if err := logical.DropSlot(ctx, conn, name); err != nil {
			return err
		}
	}
	if !hasCopies {
		return nil
	}
	left, err := keeper.DropCopies(ctx, conn)
	if len(left) > 0 {
		c.Log.WarnContext(ctx, "copies of logical replication slots stay, and retain WAL: stop PostgreSQL, and run helios leave again", "slots", strings.Join(left, ", "))
	}
	return err
}

// storedStandbySlots returns the slots for primary_slot_name in a data directory.
func storedStandbySlots(dataDir string) (names []string) {
	dirs, _ := os.ReadDir(filepath.Join(dataDir, "pg_replslot")) // an error means none
	for _, dir := range dirs {
		if strings.HasPrefix(dir.Name(), standbySlotPrefix) && filepath.Ext(dir.Name()) == "" { // a dropped one ends in .tmp
			names = append(names, dir.Name())
		}
	}
	return names
}
