package agent

import (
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
			ck.searchTimelines(ctx, restoreTrialInterval)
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
func (ck *checks) searchTimelines(ctx context.Context, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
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
	active   atomic.Bool // see failover.Report.AwaitsArchive
	epoch    failover.Epoch
	own      wal.Position  // the end of the standby's WAL
	movedAt  time.Duration // when own has last changed
	searched bool          // the archive was searched for timelines
}

// awaitArchive lets a standby that is about to be promoted take the WAL that only the archive may have, and looks for
// the newest timeline in a slow archive. Each of them gives up after promote_budget without progress.
func (a *Agent) awaitArchive(ctx context.Context, p failover.Promote) error {
	if command, _ := a.pg.Conf().RestoreCommand(); command == "" || a.cfg.State == nil { // with an error in its files, it is not known
		return nil
	}
	w, patience := &a.archiveWait, a.cfg.State().Settings.PromoteBudget
	if w.epoch != p.Epoch {
		w.epoch, w.own, w.movedAt, w.searched = p.Epoch, a.current().facts.position(), a.clock(), false
	}
	w.active.Store(true)
	defer w.active.Store(false)
	err := wait.Until(ctx, crashPoll, func() (done bool, err error) {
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
	if err == nil && !w.searched && a.checks.latest().archive.slow {
		w.searched = true
		a.checks.searchTimelines(context.WithoutCancel(ctx), patience) // the next order uses the result
	}
	return err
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
