package agent

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// restoreTrialInterval is the time between two trials of a restore_command that has not changed.
const restoreTrialInterval = 30 * time.Second

// watchRestoreCommand tries restore_command when it has changed, and regularly, until ctx ends.
func (ck *checks) watchRestoreCommand(ctx context.Context) {
	var tried string
	var due time.Duration
	for wait.For(ctx, wait.Next(checkupInterval)) == nil {
		command, err := ck.pg.Conf().RestoreCommand()
		if err != nil || !ck.pg.Running() || (command == tried && ck.clock() < due) {
			continue
		}
		var problems []topology.Problem
		began := ck.clock()
		fault := ck.pg.WAL().TryRestoreCommand(ctx, command)
		slow := fault == "" && ck.clock()-began >= slowArchive
		if fault != "" {
			problems = []topology.Problem{{
				Code: "restore_command", What: "its restore_command " + fault, Fix: "correct the command, or repair the archive that it reads",
			}}
		}
		tried, due = command, ck.clock()+restoreTrialInterval
		ck.change(func(c *condition) bool {
			news := len(c.restore) != len(problems)
			c.restore, c.archive.slow = problems, slow
			return news
		})
		if command != "" && fault == "" {
			ck.searchTimelines(ctx)
		}
	}
}

// An archiveTrial is what the last trial of restore_command has shown. The wrapped command reports a late file as a
// missing one. So PostgreSQL itself would take the number of a timeline that a restored backup has archived.
type archiveTrial struct {
	slow   bool         // the archive answers, but may be late
	system uint64       // of the data that newest refers to
	newest wal.Timeline // the highest timeline in the archive; 0 if it is not known
}

// slowArchive is half of the time that the wrapped command gives the archive.
const slowArchive = time.Second

// searchTimelines looks for newer timelines than the server's in the archive.
func (ck *checks) searchTimelines(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, restoreTrialInterval)
	defer cancel()
	f := ck.host.current().facts
	if f.Timeline == 0 {
		return
	}
	newest, _ := ck.pg.WAL().SearchTimelines(ctx, max(f.Timeline, ck.archivedTimeline())) // a part of the answer counts too
	ck.change(func(c *condition) bool {
		if newest.Timeline > f.Timeline {
			c.archive.system, c.archive.newest = f.SystemID, newest.Timeline
		}
		return false
	})
}

// archivedTimeline returns the highest timeline that the archive is known to have; 0 if none is known.
func (ck *checks) archivedTimeline() wal.Timeline {
	if t := ck.latest().archive; t.system == ck.host.current().facts.SystemID {
		return t.newest
	}
	return 0
}

// archiveMayHaveMore reports whether the last primary has finished a segment of which the standby lacks a part.
func (a *Agent) archiveMayHaveMore(own, written wal.Position) bool {
	size := a.files.segmentSize()
	return size != 0 && own.Timeline == written.Timeline && own.LSN < size.Start(written.LSN)
}

// An archiveWait is the state of a promotion that waits for the archive. It outlasts an order, because the leader
// repeats its order. The lock of the server protects all fields but active.
type archiveWait struct {
	active  atomic.Bool // see failover.Report.AwaitsArchive
	epoch   failover.Epoch
	own     wal.Position  // the end of the standby's WAL
	movedAt time.Duration // when own has last changed

	searchedIn failover.Epoch // the last epoch whose promotion has searched the archive for timelines
	found      wal.Timeline   // the result of that search
}

// awaitArchive lets a standby that is about to be promoted take the WAL that only the archive may have. It gives up
// after promote_budget without progress.
func (a *Agent) awaitArchive(ctx context.Context, p failover.Promote) error {
	if command, _ := a.pg.Conf().RestoreCommand(); command == "" || a.cfg.State == nil { // with an error in its files, it is not known
		return nil
	}
	w, patience := &a.archiveWait, a.cfg.State().Settings.PromoteBudget
	if w.epoch != p.Epoch {
		w.epoch, w.own, w.movedAt = p.Epoch, a.current().facts.position(), a.clock()
	}
	w.active.Store(true)
	defer w.active.Store(false)
	return wait.Until(ctx, crashPoll, func() (done bool, err error) {
		var flushed wal.LSN
		err = a.actionConn.do(ctx, func(conn *pgx.Conn) (err error) {
			flushed, _, err = received(ctx, conn)
			return err
		})
		if flushed > w.own.LSN {
			w.own.LSN, w.movedAt = flushed, a.clock()
		}
		needed := a.archiveMayHaveMore(w.own, p.Written) && a.clock()-w.movedAt < patience
		return !needed, errors.Join(err, a.pg.Conf().SetArchiveNeeded(needed))
	})
}

// skipTimelines makes the promotion of a standby on the timeline current choose a number that neither the cluster nor the archive
// has used. PostgreSQL's own search is not enough: the wrapped command may not ask the archive at all.
func (w *archiveWait) skipTimelines(ctx context.Context, ck *checks, p failover.Promote, current wal.Timeline) error {
	last := max(current, p.Timeline, ck.archivedTimeline())
	if w.searchedIn != p.Epoch {
		w.active.Store(true)
		defer w.active.Store(false)
		w.found = ck.newestTimeline(context.WithoutCancel(ctx), last) // the next order may use the result
		w.searchedIn = p.Epoch
	}
	return ck.pg.WAL().SkipTimelines(current, max(last, w.found), p.Skipped)
}

// newestTimeline returns the highest timeline in the archive, and at least from. If the archive is silent, it returns the
// highest one that is known without it.
func (ck *checks) newestTimeline(ctx context.Context, from wal.Timeline) wal.Timeline {
	if command, _ := ck.pg.Conf().RestoreCommand(); command == "" || ck.cfg.State == nil { // with an error in its files, it is not known
		return from
	}
	state, limit := ck.cfg.State(), silentArchive
	if ck.latest().archive.slow {
		limit = max(limit, state.Settings.PromoteBudget)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	newest, complete := ck.pg.WAL().SearchTimelines(ctx, from)
	if complete {
		return newest.Timeline
	}
	known := max(newest.Timeline, ck.cfg.highestReported())
	ck.log.WarnContext(ctx, "the WAL archive has not answered: the new timeline is above all known ones, but the archive may have its number",
		"known", known, "waited", limit)
	return known
}

// silentArchive is how long a promotion waits for the timelines in an archive that is not known to be slow.
const silentArchive = 3 * time.Second

// highestReported returns the highest timeline on which a node is, or was in an election. That may be the timeline of a
// restored backup, or of a promotion that has failed.
func (c Config) highestReported() (highest wal.Timeline) {
	for _, t := range c.State().History {
		for _, sealed := range t.Sealed {
			highest = max(highest, sealed.Position.Timeline)
		}
	}
	if c.Bulletin == nil {
		return highest
	}
	for _, n := range cmp.Or(c.Bulletin(), &topology.Bulletin{}).Nodes {
		if n.OtherSystemID == 0 {
			highest = max(highest, n.Timeline)
		}
	}
	return highest
}

// noteArchiveNeed tells restore_command whether the standby depends on it. While the primary changes, it
// does only if the election would otherwise lose commits.
func (a *Agent) noteArchiveNeed(as failover.Assignment) error {
	at, _ := a.copier.stranded()
	follows := as.Phase == failover.PhaseReady && as.Primary.Name != a.cfg.Name
	f := a.current().facts
	stranded := follows && at != 0 && !f.Receiver
	return a.pg.Conf().SetArchiveNeeded(stranded || (f.Recovery && a.archiveMayHaveMore(f.position(), as.Written)))
}
