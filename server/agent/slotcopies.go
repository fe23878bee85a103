package agent

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
)

// synchronize makes a standby copy the logical slots of the primary, if there are any.
func (k *slotKeeper) synchronize(ctx context.Context, conn *pgx.Conn, primary failover.Member) error {
	there, ready, err := k.askPrimary(ctx)
	if err != nil || (!ready && len(there) > 0) { // the primary's companion will soon create the slot for this standby
		return err
	}
	if len(there) == 0 {
		if !k.synchronizesSlots() {
			return nil
		}
		return k.configure(ctx, map[string]string{"sync_replication_slots": "off", "hot_standby_feedback": "off", "primary_slot_name": ""})
	}
	// Drop the slots that this node created as the primary. The present primary has continued them,
	// and PostgreSQL overwrites only slots that it has copied itself.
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

// askPrimary returns the logical slots of the primary that are to survive a failover, and whether it
// has the slot for this standby.
func (k *slotKeeper) askPrimary(ctx context.Context) (slots []string, ready bool, err error) {
	err = k.logical.upstream.do(ctx, func(conn *pgx.Conn) (err error) {
		if slots, err = failoverSlots(ctx, conn, ""); err != nil {
			return err
		}
		return conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1)", slotOf(standbySlotPrefix, k.cfg.Name)).Scan(&ready)
	})
	return slots, ready, err
}
