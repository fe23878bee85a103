package logical

import (
	"context"
	"errors"

	"github.com/heliosdb/helios/wal"
)

// advanceOriginalSQL skips a slot that is in use, because its consumer advances it. Since 17, a session in any
// database can do this (fast_forward in CreateDecodingContext, logical.c).
const advanceOriginalSQL = `SELECT pg_replication_slot_advance(slot_name, $2::text::pg_lsn) FROM pg_replication_slots
	WHERE slot_name = $1 AND NOT active AND confirmed_flush_lsn < $2::text::pg_lsn`

// advanceOriginals moves the slots of a new primary to what their consumers had confirmed to the old one. PostgreSQL
// copies no slot at all while one copy is ahead of its original (synchronize_one_slot in slotsync.c), and a replica
// cannot drop such a copy.
func (k *Keeper) advanceOriginals(ctx context.Context, on Replica, copies []slot) (failed error) {
	for _, copied := range copies {
		original := find(k.originals, copied.Name)
		if !copied.Synced || original == nil || original.Invalid {
			continue
		}
		isAhead := copied.Confirmed > original.Confirmed
		if isAhead && on.primaryHasKept(copied.Name, copied.Confirmed) {
			_, err := on.Primary.Exec(ctx, advanceOriginalSQL, copied.Name, copied.Confirmed.String())
			failed = errors.Join(failed, err)
		}
	}
	return failed
}

// primaryHasKept reports whether no failover has lost the WAL up to a position of a slot. Beyond that, the
// position would skip changes of the new timeline.
func (on Replica) primaryHasKept(name string, at wal.LSN) bool {
	known, ok := on.Logged.Find(name)
	return ok && at <= on.SwitchLSN && (known.Fork == 0 || at <= known.Fork)
}
