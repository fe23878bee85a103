package agent

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
)

// synchronize makes a standby copy the logical slots of the primary, if there are any.
func (k *slotKeeper) synchronize(ctx context.Context, conn *pgx.Conn, primary failover.Member) error {
	there, ready, err := k.askPrimary(ctx, primary)
	if err == nil {
		err = k.compareCopies(ctx, conn, there)
	}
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
func (k *slotKeeper) askPrimary(ctx context.Context, primary failover.Member) (slots []string, ready bool, err error) {
	cfg, err := k.cfg.PeerConn(primary, false)
	if err != nil {
		return nil, false, err
	}
	conn, err := connectSQL(ctx, cfg)
	if err != nil {
		return nil, false, fmt.Errorf("agent: cannot ask %s for its slots: %w", primary.Name, err)
	}
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // it was only queried
	if slots, err = failoverSlots(ctx, conn, ""); err != nil {
		return nil, false, err
	}
	err = conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1)", slotOf(standbySlotPrefix, k.cfg.Name)).Scan(&ready)
	return slots, ready, err
}

// compareCopies records which of the primary's slots would not survive the promotion of the standby. A new copy is
// temporary until the original has passed the position at which the copy was made (update_and_persist_local_synced_slot
// in slotsync.c).
func (k *slotKeeper) compareCopies(ctx context.Context, conn *pgx.Conn, originals []string) error {
	usable, err := failoverSlots(ctx, conn, "AND synced AND invalidation_reason IS NULL")
	if err != nil {
		return err
	}
	uncopied := slices.DeleteFunc(slices.Sorted(slices.Values(originals)), func(slot string) bool { return slices.Contains(usable, slot) })
	k.mu.Lock()
	defer k.mu.Unlock()
	k.uncopied = uncopied
	return nil
}

// uncopiedSlots returns the last result of compareCopies.
func (k *slotKeeper) uncopiedSlots() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.uncopied
}

// copyLimit is how long a switchover waits for the copies of slots on its target.
const copyLimit = 10 * time.Second

// copyRemedy tells operators how a standby gets its copy of a slot.
const copyRemedy = "PostgreSQL completes a copy when the slot's client has confirmed new changes: let it run, or drop the slot on the primary"

// awaitCopies returns an error if the standby would lose a slot with failover = true as the next primary.
func (k *slotKeeper) awaitCopies(ctx context.Context, conn *sharedConn) error {
	primary, by := k.host.current().assignment.Primary, time.Now().Add(copyLimit)
	return wait.Until(ctx, slotSurvey/10, func() (bool, error) {
		asking, cancel := context.WithTimeoutCause(ctx, prepareLimit, fmt.Errorf("PostgreSQL has not answered within %v", prepareLimit))
		defer cancel()
		_ = conn.do(asking, func(conn *pgx.Conn) error { // after an error, the last survey counts
			if can, err := copiesSlots(asking, conn); err != nil || !can {
				return err
			}
			there, _, err := k.askPrimary(asking, primary)
			if err != nil {
				return err
			}
			return k.compareCopies(asking, conn, there)
		})
		uncopied := k.uncopiedSlots()
		if len(uncopied) > 0 && time.Now().After(by) {
			return false, fmt.Errorf("it would lose the replication slots %s; %s", strings.Join(uncopied, ", "), copyRemedy)
		}
		return len(uncopied) == 0, nil
	})
}
