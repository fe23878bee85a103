package logical

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// BeforePromotion drops the copies that the last answer of the primary does not prove usable. Without an answer, it keeps
// all: an old copy can repeat changes or fail, but it skips none.
//
// logged are the slots that the log knows. This node may not have seen all of them.
func (k *Keeper) BeforePromotion(ctx context.Context, conn *pgx.Conn, logged []failover.Slot) error {
	k.mu.Lock()
	if k.interrupt != nil {
		k.interrupt()
	}
	k.mu.Unlock()
	k.working.Lock()
	defer k.working.Unlock()
	if len(k.originals)+len(logged)+len(k.Copies()) == 0 {
		return nil
	}
	on := Replica{Conn: conn}
	s, err := k.look(ctx, on)
	if err != nil {
		return err
	}
	k.judgeAll(on, s)
	var failed error
	if slices.Contains(slices.Collect(maps.Values(k.unusable)), whyBehind) {
		failed = k.catchUp(ctx, on)
		if s, err = k.look(ctx, on); err != nil {
			return errors.Join(failed, err)
		}
		k.judgeAll(on, s)
	}
	for name, why := range k.unusable {
		if why != whyTaken && k.cfg.Major() < syncsSince {
			failed = errors.Join(failed, DropSlot(ctx, conn, name))
		}
	}
	k.inherited = nil
	k.obsolete = nil
	for _, own := range s.own {
		isLogged := slices.ContainsFunc(logged, func(known failover.Slot) bool { return known.Name == own.Name })
		originalIsGone := k.firstSeen != nil && find(k.originals, own.Name) == nil && !isLogged
		if own.Synced && originalIsGone {
			k.obsolete = append(k.obsolete, own.Name)
		} else if k.isCopy(&own) && own.lasts() && k.unusable[own.Name] == "" {
			k.inherited = append(k.inherited, own.Name)
		}
	}
	for _, known := range logged {
		if k.unusable[known.Name] == "" && !slices.Contains(k.inherited, known.Name) {
			k.unusable[known.Name] = whyRestart
		}
	}
	return failed
}

// catchUpLimit is how long a promotion waits for copies that are behind.
const catchUpLimit = 3 * time.Second

// catchUp advances the copies when the replica has replayed its WAL. The promotion waits for that replay in any case.
func (k *Keeper) catchUp(ctx context.Context, on Replica) error {
	ctx, cancel := context.WithTimeoutCause(ctx, catchUpLimit, fmt.Errorf("the copies have not caught up within %v", catchUpLimit))
	defer cancel()
	wanted := k.wanted(k.originals)
	conn, err := k.cfg.Connect(ctx, "postgres") // the time limit must not break the session of the promotion
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // nothing is left to be done
	on.Conn = conn
	var s survey
	err = wait.Until(ctx, 10*time.Millisecond, func() (done bool, err error) {
		s, err = k.look(ctx, on)
		isAhead := func(original slot) bool { return original.Confirmed > s.Replayed }
		return s.Replayed >= s.Received || !slices.ContainsFunc(wanted, isAhead), err
	})
	if err != nil {
		return err
	}
	k.advanceAt = time.Time{}
	_, err = k.tend(ctx, conn, s, wanted)
	return err
}

// dropObsolete drops the copies whose originals were gone before the promotion. PostgreSQL may need 30 s to notice that, and
// lets only a primary drop them (MAX_SLOTSYNC_WORKER_NAPTIME_MS in slotsync.c).
func (k *Keeper) dropObsolete(ctx context.Context, conn *pgx.Conn) error {
	if len(k.obsolete) == 0 {
		return nil
	}
	_, err := conn.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = ANY ($1) AND synced AND NOT active", k.obsolete)
	if err == nil {
		k.obsolete = nil
	}
	return err
}

// Promoted notes that the replica has become the primary of an epoch. fork is the switch point, or 0 if it has all WAL of
// the old primary.
func (k *Keeper) Promoted(ctx context.Context, epoch failover.Epoch, fork wal.LSN) {
	k.working.Lock()
	defer k.working.Unlock()
	for _, name := range slices.Sorted(maps.Keys(k.unusable)) {
		reason := "the new primary had no usable copy"
		if tableSync.MatchString(name) {
			reason = "a subscriber was copying a table with it"
		}
		k.noteLoss(ctx, failover.SlotLoss{Slot: name, Epoch: epoch, Reason: reason})
	}
	k.returns = newReturnChecker(k.inherited, fork)
	k.unusable = nil
	k.inherited = nil
	k.setOriginals(nil)
	k.publish(State{Primary: true, Slots: k.State().Slots})
}
