package walarchive

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/wal"
)

// A primary that becomes a standby may have the only copy of segments that are not archived. It saves them outside
// of pg_wal. It drops a saved segment when the archive is complete beyond it. It archives the segment itself if the
// present primary lacks it, or does not archive.

// neededWAL is how much WAL before its last common checkpoint a former primary keeps in pg_wal. pg_rewind reads back to
// the checkpoint before the fork.
const neededWAL = 1 << 30

// Save saves the segments of a stopped primary that may not be archived, and that end at or before fork. Call it after
// [Keeper.Demote], before the server is started as a standby, rewound or cloned.
func (k *Keeper) Save(ctx context.Context, fork wal.LSN) error {
	if k.stored.get() == (record{}) && !k.cfg.Server.WAL().HasUnarchived() {
		return nil
	}
	c, err := k.cfg.Server.ControlData(ctx)
	if err != nil {
		return err
	}
	own, err := readChain(k.cfg.Server.WAL().Path(), c.Reached(), c.SegmentSize)
	if err != nil {
		return err
	}
	needed := min(c.Redo, fork)
	if err := k.saveSegments(c.SystemID, own, needed-min(needed, neededWAL), fork); err != nil {
		return err
	}
	return k.publishStored(c.SystemID, c.SegmentSize)
}

// saveSegments saves the segments of a chain that end at or before end, unless they are known to be archived. Those that
// begin before needed may leave pg_wal.
func (k *Keeper) saveSegments(system uint64, c chain, needed, end wal.LSN) error {
	files, err := k.cfg.Server.WAL().Files()
	if err != nil {
		return err
	}
	rec := k.stored.get()
	for _, name := range slices.Sorted(maps.Keys(files)) {
		t, start, err := c.size.Parse(name)
		if err != nil || t != c.timelineOf(start) || c.size.End(start) > end {
			continue
		}
		open := rec.SystemID == system && rec.Complete.Timeline != 0 && start >= rec.Complete.LSN && !covers(rec.Archived, c.size, name)
		if !open && !files[name].Ready {
			continue
		}
		if err := k.cfg.Server.WAL().Unarchived(system).Save(name, start >= needed); err != nil {
			return err
		}
	}
	return nil
}

// savedSegments returns the saved segments, oldest first.
func (k *Keeper) savedSegments(system uint64, size wal.SegmentSize) (saved []file, err error) {
	names, err := k.cfg.Server.WAL().Unarchived(system).Names()
	for _, name := range names {
		if t, start, err := size.Parse(name); err == nil {
			saved = append(saved, file{name: name, timeline: t, at: wal.Position{Timeline: t, LSN: start}, after: wal.Position{Timeline: t, LSN: size.End(start)}})
		}
	}
	return saved, err
}

// savedFiles returns the saved segments that are part of the round's chain, oldest first.
func (k *Keeper) savedFiles(r *round) ([]file, error) {
	saved, err := k.savedSegments(r.node.SystemID, r.chain.size)
	return slices.DeleteFunc(saved, func(f file) bool { return f.timeline != r.chain.timelineOf(f.at.LSN) }), err
}

// rescue archives or drops saved segments, by what the primary reports, and adds the others to the result.
// primary is nil if that is not known.
func (k *Keeper) rescue(ctx context.Context, r *round, primary *wal.Archive) error {
	saved, err := k.savedFiles(r)
	dir, by := k.cfg.Server.WAL().Unarchived(r.node.SystemID), time.Now().Add(fetchTurn)
	var left []file
	for _, f := range saved {
		archived := false
		switch {
		case primary == nil:
		case primary.Enabled() && !spans(primary.Missing).have(f.name) && !spans(primary.Lacking).have(f.name):
			archived = primary.Complete.LSN >= f.after.LSN && !slices.Contains(primary.Unverified, f.name)
		case time.Now().After(k.nextRescue) && time.Now().Before(by):
			archived = k.archiveSaved(ctx, r, f)
		}
		if !archived {
			left = append(left, f)
		} else {
			err = errors.Join(err, dir.Drop(f.name))
		}
	}
	if len(left) > 0 {
		r.result.Saved, r.result.SavedDir, r.result.SavedProblem = spansOf(left), dir.Path(), k.rescueProblem
	} else {
		k.rescueProblem = ""
	}
	return err
}

// archiveSaved runs archive_command for a saved segment, and reports whether the archive has it.
func (k *Keeper) archiveSaved(ctx context.Context, r *round, f file) bool {
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	switch {
	case r.server.archiveCommand == "":
		k.rescueProblem = "it has no archive_command"
	case k.cfg.Server.WAL().Unarchived(r.node.SystemID).Archive(ctx, r.server.archiveCommand, f.name) != nil:
		k.rescueProblem = "its archive_command fails for " + f.name // the output may contain secrets
	default:
		k.rescueProblem = ""
		k.cfg.Log.InfoContext(ctx, "archived WAL that the primary lacks", "file", f.name)
		return k.save(r, func(rec *record) { rec.Rescued = strings.Join(spans(strings.Fields(rec.Rescued)).with(f), " ") }) == nil
	}
	k.nextRescue = time.Now().Add(fetchPause)
	return false
}

// closeGaps removes the gaps that former primaries have filled.
func (k *Keeper) closeGaps(r *round) error {
	gaps, err := k.notes.gaps()
	if err != nil {
		return err
	}
	return k.notes.setGaps(slices.DeleteFunc(gaps, k.rescued(r).have))
}

// rescued returns the segments that nodes have archived after their time as the primary.
func (k *Keeper) rescued(r *round) (all spans) {
	if rec := k.stored.get(); rec.SystemID == r.node.SystemID {
		all = strings.Fields(rec.Rescued)
	}
	for _, n := range r.others {
		if n.Archive != nil {
			all = append(all, n.Archive.Rescued...)
		}
	}
	return all
}
