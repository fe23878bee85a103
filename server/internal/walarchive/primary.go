package walarchive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

const (
	// lackLimit is how long a primary waits for a node that may have a file which it lacks. All nodes
	// retain their WAL meanwhile.
	lackLimit = 10 * time.Minute
	// stallLimit is how long files may wait without any progress before that is a problem.
	stallLimit = time.Minute
	// wakePause is the time between two wake-ups of an archiver that has inherited files to do.
	wakePause = 5 * time.Second
	// switchPause is the least time between two segments that are finished to test the archive.
	switchPause = 2 * time.Second
	// copyLimit is the number of refused files that are set aside. An archive that refuses more has
	// another problem, so further files stay in pg_wal.
	copyLimit = 16
	// restoreTimeout limits one run of restore_command.
	restoreTimeout = time.Minute
)

// asPrimary gives the inherited files to the archiver, and advances r.complete.
func (k *Keeper) asPrimary(ctx context.Context, r *round) error {
	if k.backlog == nil || k.backlog.timeline != r.node.Timeline {
		k.backlog = &backlog{timeline: r.node.Timeline, since: r.server.now, files: map[string]*entry{}}
	}
	if r.complete.Timeline == 0 {
		r.complete = r.firstPosition(k.wasStandby && !r.node.Planned && r.server.mode == "on")
	}
	files := r.chain.files(r.complete, r.server.end)
	inherited := slices.DeleteFunc(slices.Clone(files), r.isOwn)
	var err error
	if len(inherited) > 0 {
		err = errors.Join(primarySlot.takeOver(ctx, k.conn, r.complete.LSN), k.inherit(ctx, r, inherited))
	} else {
		err = release(ctx, k.conn, standbySlot, primarySlot) // PostgreSQL itself retains the files that are ready
	}
	err = errors.Join(err, k.tidy(r, files), k.advance(r, files))
	if k.wasStandby && !r.node.Planned && r.chain.size.Start(r.server.end) <= r.chain.newest().LSN {
		// The old primary may have archived WAL beyond the switch point. A recovery reads that WAL
		// until the archive has the first segment of this timeline.
		err = errors.Join(err, finishSegment(ctx, k.conn))
	}
	k.wasStandby = false
	if err = errors.Join(err, k.closeGaps(r)); err != nil {
		return err
	}
	own := wal.Archive{Mode: r.result.Mode, Complete: r.complete, Lacking: r.result.Lacking}
	own.Missing, err = k.notes.gaps()
	if err != nil {
		return err
	}
	return k.rescue(ctx, r, &own)
}

// isOwn reports whether PostgreSQL archives the file by itself.
func (r *round) isOwn(f file) bool { return f.timeline == r.node.Timeline || r.server.mode == "always" }

// firstPosition returns where a primary begins if no node knows how far the archive is complete:
// at the oldest segment that is ready. If all is true, it begins at the oldest segment.
func (r *round) firstPosition(all bool) wal.Position {
	size := r.chain.size
	first := size.Start(r.server.end)
	for l := first; l > wal.LSN(size); {
		l -= wal.LSN(size)
		f := r.dir[size.Name(r.chain.timelineOf(l), l)]
		if !f.Exists {
			break
		}
		if all || f.Ready {
			first = l
		}
	}
	return r.chain.before(first)
}

// inherit brings the inherited files one step further.
func (k *Keeper) inherit(ctx context.Context, r *round, files []file) error {
	b, s := k.backlog, &r.server
	open := slices.DeleteFunc(files, func(f file) bool {
		h := b.of(f.name)
		if k.isProven(r, f.name) {
			h.stage = finished
		}
		return h.stage == finished
	})
	err := k.gather(ctx, r, open)
	first, changed := true, false
	for _, f := range open {
		if !r.dir[f.name].Exists {
			if h := b.of(f.name); h.stage != finished {
				*h = entry{} // it may be fetched again
			}
			continue
		}
		next := b.next(f.name, r.dir[f.name], first, s)
		first = first && b.of(f.name).stage != offered
		changed = changed || next != leave
		err = errors.Join(err, k.perform(ctx, r, f.name, next))
	}
	if b.needsSuccess() && !changed && !r.anyReady() && s.now.Sub(b.switchedAt) >= switchPause {
		b.switchedAt = s.now
		err = errors.Join(err, finishSegment(ctx, k.conn))
	}
	if changed || s.now.Sub(b.wokenAt) >= wakePause {
		b.wokenAt = s.now
		err = errors.Join(err, k.cfg.Server.WakeArchiver(s.archiver))
	}
	return err
}

// anyReady reports whether the archiver has a file to do.
func (r *round) anyReady() bool {
	for _, f := range r.dir {
		if f.Ready {
			return true
		}
	}
	return false
}

// perform carries out an action for an inherited file.
func (k *Keeper) perform(ctx context.Context, r *round, name string, a action) error {
	h := k.backlog.of(name)
	switch a {
	case leave:
	case offer:
		if h.stage == fresh {
			k.cfg.Log.InfoContext(ctx, "archiving WAL of an earlier primary", "file", name)
		}
		if err := k.cfg.Server.WAL().SetReady(name); err != nil {
			return err
		}
		h.stage, h.at = offered, r.server.now
	case park:
		if withheld, err := k.cfg.Server.WAL().Withhold(name); !withheld {
			return err
		}
		h.stage, h.at = parked, r.server.now
		return k.verify(ctx, r, name)
	case giveUp:
		h.at = r.server.now
		if err := k.verify(ctx, r, name); err != nil || h.stage == finished {
			return err
		}
		return k.setAside(ctx, r, name)
	}
	return nil
}

// verify finishes a file if restore_command finds it in the archive.
func (k *Keeper) verify(ctx context.Context, r *round, name string) error {
	if r.server.restoreCommand == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	found, err := k.cfg.Server.WAL().InArchive(ctx, r.server.restoreCommand, name)
	if found {
		k.backlog.of(name).stage = finished
	}
	return err
}

// setAside keeps a copy of a file that the archive refuses, so that pg_wal need not retain it.
func (k *Keeper) setAside(ctx context.Context, r *round, name string) error {
	if copies, err := k.notes.copies(); err != nil || len(copies) >= copyLimit {
		return err
	}
	if err := k.notes.keepCopy(name); err != nil {
		return err
	}
	if r.server.restoreCommand != "" { // it returns other content or none
		return k.noteGap(ctx, []file{{name: name}})
	}
	k.cfg.Log.WarnContext(ctx, "the archive refuses a WAL file, and probably has it already", "file", name, "copy", k.notes.path(name))
	k.backlog.of(name).stage = finished
	return nil
}

// gather fetches the inherited files that pg_wal lacks. If no node has the oldest ones, they are a
// gap in the archive.
func (k *Keeper) gather(ctx context.Context, r *round, open []file) error {
	b := k.backlog
	hopeless := k.fetch(ctx, r, open)
	n := slices.IndexFunc(open, func(f file) bool { return r.dir[f.name].Exists })
	if n < 0 {
		n = len(open)
	}
	switch {
	case n == 0:
		b.lackingSince = time.Time{}
		return nil
	case b.lackingSince.IsZero():
		b.lackingSince = r.server.now
	}
	own, _ := k.savedFiles(r) // rescue reports an error
	saved := slices.ContainsFunc(r.others, func(n topology.Reported) bool { return n.Archive != nil && spans(n.Archive.Saved).have(open[0].name) })
	hopeless = hopeless && !saved && !slices.ContainsFunc(own, func(f file) bool { return f.name == open[0].name })
	if waited := r.server.now.Sub(b.lackingSince); waited < settleTime || (!hopeless && waited < lackLimit) {
		r.result.Lacking = []string{span(open[0].name, open[n-1].name)}
		r.result.Problem = open[0].name + " is not archived, and no node that answers has it"
		return nil
	}
	b.lackingSince = time.Time{}
	return k.noteGap(ctx, open[:n])
}

// noteGap records that a sequence of files is missing in the archive.
func (k *Keeper) noteGap(ctx context.Context, files []file) error {
	gap := span(files[0].name, files[len(files)-1].name)
	if err := k.notes.addGap(gap); err != nil {
		return err
	}
	if last := k.state.Load(); last != nil { // a node that sees Complete without the gap would drop its copies
		s := *last
		s.Missing = append(slices.Clone(s.Missing), gap)
		k.state.Store(&s)
	}
	k.cfg.Log.ErrorContext(ctx, "WAL is missing in the archive: make a new base backup", "files", gap)
	for _, f := range files {
		k.backlog.of(f.name).stage = finished
	}
	return nil
}

// tidy keeps all files of earlier timelines away from the archiver that are not due. They are
// archived already, or the cluster's history does not contain them. A file without a status becomes
// ready before it is removed (XLogArchiveCheckDone in xlogarchive.c).
func (k *Keeper) tidy(r *round, files []file) (err error) {
	if r.server.mode == "always" {
		return nil
	}
	due := map[string]bool{}
	for _, f := range files {
		due[f.name] = r.isOwn(f) || k.backlog.of(f.name).stage != finished
	}
	for name, f := range r.dir {
		t := timelineOfName(name)
		earlier := t != 0 && t < r.node.Timeline
		switch {
		case !earlier || due[name] || f.Done:
		case f.Ready && name == t.HistoryFile() && name != r.server.failed.name:
			// The number was skipped. A restore needs the file to find the timelines after it.
		case f.Ready && (isWAL(name) || name == r.server.failed.name): // recovery needs no .partial or .backup file
			_, withheld := k.cfg.Server.WAL().Withhold(name)
			err = errors.Join(err, withheld, k.cfg.Server.WakeArchiver(r.server.archiver))
		case isWAL(name):
			err = errors.Join(err, k.cfg.Server.WAL().SetFirstStatus(name, false))
		}
	}
	return err
}

// advance moves r.complete past the files that are archived, and saves it.
func (k *Keeper) advance(r *round, files []file) (err error) {
	b := k.backlog
	var waiting []file
	var own wal.Position // how far the files of this timeline are archived
	ownWaits := false
	for i, f := range files {
		state := r.dir[f.name]
		done := state.Done || !state.Exists // a primary removes only archived files
		nextDone := i+1 < len(files) && r.dir[files[i+1].name].Done
		if !r.isOwn(f) {
			done = b.of(f.name).stage == finished
		} else if !done && !state.Ready && nextDone {
			err = errors.Join(err, k.cfg.Server.WAL().SetFirstStatus(f.name, true)) // a crash has lost the status
		}
		if f.timeline == r.node.Timeline {
			if ownWaits = ownWaits || !done; !ownWaits {
				own = f.after
			}
		}
		switch {
		case !done:
			waiting = append(waiting, f)
		case len(waiting) == 0:
			r.complete = f.after
			delete(b.files, f.name)
		}
	}
	if r.complete.Timeline == r.node.Timeline {
		own = r.complete
		clear(b.files)
	}
	k.describe(r, waiting)
	return errors.Join(err, k.save(r, func(rec *record) {
		if own.Timeline != 0 {
			rec.Demoted = rec.Demoted && rec.Archived.Timeline == own.Timeline
			rec.Archived = own
		}
	}))
}

// describe adds the waiting files to the result of a round.
func (k *Keeper) describe(r *round, waiting []file) {
	b, s := k.backlog, &r.server
	r.result.Waiting = len(waiting)
	if len(waiting) == 0 {
		b.waitingSince = time.Time{}
		return
	}
	if b.waitingSince.IsZero() {
		b.waitingSince = s.now
	}
	first := waiting[0].name
	switch h := b.files[first]; {
	case r.result.Problem != "":
	case h != nil && h.refusals >= refusalLimit:
		r.result.Problem = fmt.Sprintf("the archive refuses %s, and no copy of it can be kept in %s", first, k.cfg.Server.WAL().ArchiveDir())
	case s.failed.at.After(s.archived.at) && slices.ContainsFunc(waiting, func(f file) bool { return f.name == s.failed.name }):
		r.result.Problem = "the WAL file " + s.failed.name + " cannot be archived"
	case min(s.now.Sub(b.waitingSince), s.now.Sub(s.archived.at)) >= stallLimit:
		r.result.Problem = "the WAL file " + first + " waits, and no file was archived for more than a minute"
	}
}
