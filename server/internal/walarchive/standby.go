package walarchive

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/heliosdb/helios/internal/companion/space"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// unreportedLimit is how long a standby retains WAL for a primary that reports nothing about the
// archive. The companion of that primary, or that of the leader, is of an older release.
const unreportedLimit = time.Minute

// asStandby retains the WAL that is not archived yet.
func (k *Keeper) asStandby(ctx context.Context, r *round) error {
	k.wasStandby, k.backlog = true, nil
	var primary topology.Reported
	if i := slices.IndexFunc(r.others, func(n topology.Reported) bool { return n.Name == r.bulletin.Primary }); i >= 0 {
		primary = r.others[i]
	}
	switch {
	case primary.Role != "primary" || primary.State == "unknown" || primary.Archive != nil:
		k.unreported = time.Time{}
	case k.unreported.IsZero():
		k.unreported = time.Now()
	case time.Since(k.unreported) >= unreportedLimit:
		r.complete = wal.Position{}
	}
	if rec := k.stored.get(); !rec.Demoted && rec.Archived.Timeline != 0 { // another program has made the server a standby
		if err := k.saveSegments(r.node.SystemID, r.chain, 0, min(r.server.end, r.chain.newest().LSN)); err != nil {
			return err
		}
	}
	err := errors.Join(k.save(r, func(rec *record) { rec.Demoted = true }), k.rescue(ctx, r, k.archiveOf(r, primary)))
	if a := primary.Archive; a.Enabled() {
		err = errors.Join(err, k.notes.setGaps(a.Missing))
	}
	switch {
	case r.server.mode == "always" || (primary.Archive != nil && !primary.Archive.Enabled()),
		r.complete.Timeline == 0 && !k.unreported.IsZero():
		return errors.Join(err, release(ctx, k.conn, standbySlot, primarySlot))
	case r.complete.Timeline == 0: // a promotion may have made primarySlot
		return errors.Join(err, release(ctx, k.conn, standbySlot))
	}
	return errors.Join(err, k.keepWAL(ctx, r))
}

// archiveOf returns what the primary reports about the archive; nil if that is not known yet.
func (k *Keeper) archiveOf(r *round, primary topology.Reported) *wal.Archive {
	switch {
	case primary.Role != "primary" || primary.Timeline != r.node.Timeline:
		return nil
	case !k.unreported.IsZero() && time.Since(k.unreported) >= settleTime:
		return &wal.Archive{Mode: "off"} // its companion does not archive the WAL of earlier primaries
	}
	return primary.Archive
}

// keepWAL retains and completes the WAL from r.complete on, as far as there is room.
func (k *Keeper) keepWAL(ctx context.Context, r *round) error {
	size, end := r.chain.size, r.server.end
	from := min(r.complete.LSN, size.Start(end))
	if room := k.room(r); uint64(size.Start(end)-from) > room {
		from = size.Start(end) - size.Start(wal.LSN(room))
		r.result.Problem = "it cannot keep all WAL that is not archived: its disk or max_slot_wal_keep_size is too small"
	}
	if err := standbySlot.takeOver(ctx, k.conn, from); err != nil {
		return err
	}
	// These marks are from the time as the primary, or pg_rewind has copied them. After a promotion
	// the archiver would fail on files that another node has archived since.
	for name, f := range r.dir {
		if t := timelineOfName(name); f.Ready && t != 0 && t <= r.node.Timeline {
			if _, err := k.cfg.Server.WAL().Withhold(name); err != nil {
				return err
			}
		}
	}
	k.fetch(ctx, r, slices.DeleteFunc(r.chain.files(r.complete, end), func(f file) bool { return !f.isHistory() && f.at.LSN < from }))
	return nil
}

// room returns how many bytes of WAL a standby may retain. An archive that fails for long fills the
// disk of the primary. The standbys must then still be able to take over.
func (k *Keeper) room(r *round) uint64 {
	room := int64(math.MaxInt64)
	if disk, err := space.Of(k.cfg.Server.WAL().Path()); err == nil {
		room = int64(disk.Free) - min(int64(disk.Total/4), r.server.maxWAL)
		for name := range r.dir {
			if _, _, err := r.chain.size.Parse(name); err == nil {
				room += int64(r.chain.size)
			}
		}
	}
	if r.server.slotLimit >= 0 {
		room = min(room, r.server.slotLimit-int64(r.chain.size))
	}
	return uint64(max(room, 0))
}
