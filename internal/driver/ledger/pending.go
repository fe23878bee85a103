package ledger

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// askInterval is for writes without a session of their own. It is the shortest time between two such
// writes that ask for their WAL position. Not every write asks, because the query costs client
// and server about a third of a small write.
const askInterval = time.Millisecond

// pending holds the newest writes without a session of their own, as long as their WAL positions are
// unknown. A write becomes pending if another write has asked for its position a moment
// before. The next query covers all pending writes. They count among the unlocated
// writes of the shared session.
//
// If the cluster leaves the timeline of the pending writes before the next query, it is not known whether
// the new timeline contains these writes. One caller then gets ErrWriteLost, unless lossCheck knows better. The writes stay
// pending until the new primary has returned a position: if they exist there, later reads must see them.
type pending struct {
	askedAt  atomic.Int64                    // when the last query was sent, as nodes.Set.Elapsed; 0 before the first
	last     atomic.Uint64                   // number of the newest pending write among the unlocated writes; 0 before the first
	timeline atomic.Pointer[pendingTimeline] // nil before the first write
	left     atomic.Uint32                   // timeline that the cluster has left while writes were pending; 0 if there is none; reset by lostPending
	settling atomic.Bool                     // whether untilSettled is running
	due      *time.Timer                     // wakes untilSettled
	steady   atomic.Bool                     // whether the last two queries were less than steadyWithin apart, with pending writes between them
	dueLate  atomic.Bool                     // whether due was set to longestPending, because the primary was busy
}

// A pendingTimeline is the timeline of the pending writes.
type pendingTimeline struct {
	number wal.Timeline
	view   uint64 // version of the view that has shown it first
	before uint64 // number of the last write on an earlier timeline
}

// asksPosition reports whether a statement asks for the position of the session's writes. In a session
// of the application it always does, so that the session learns exactly what a failover has lost. Other
// statements do if the last query is older than interval.
func (l *Ledger) asksPosition(s *session.State, interval time.Duration) bool {
	now, last := l.nodes.Elapsed(), l.pending.askedAt.Load()
	if s == &l.shared && last != 0 && now-last < int64(interval) {
		return false
	}
	if !l.pending.askedAt.CompareAndSwap(last, now) {
		return s != &l.shared
	}
	if steady := now-last < int64(steadyWithin) && l.pending.open(&l.shared); steady != l.pending.steady.Load() {
		l.pending.steady.Store(steady)
	}
	return true
}

// WriteAsksPosition is like asksPosition, for a write. The more statements run on the primary, the less
// often writes ask. Reads that need the position still ask once in askInterval.
func (l *Ledger) WriteAsksPosition(s *session.State) bool {
	return l.asksPosition(s, min(askInterval*time.Duration(1+l.primaryLoad()/busyFrom), longestAskInterval))
}

const (
	// busyFrom is the number of running statements from which the primary counts as busy.
	busyFrom = 4
	// longestAskInterval is the time after which a write asks even on a very busy primary.
	longestAskInterval = 4 * askInterval
)

// busy reports whether so many statements run on the primary that another write is likely to follow.
func (l *Ledger) busy() bool { return l.primaryLoad() >= busyFrom }

// primaryLoad returns the number of statements that run on the primary, or wait for a connection to it.
func (l *Ledger) primaryLoad() int {
	if n := l.nodes.Routes().Primary; n != nil {
		return n.Running()
	}
	return 0
}

// A QueryStamp says which writes the answer to a position query covers. A position query asks the primary for its WAL position.
type QueryStamp struct {
	askedAt time.Time // a time before it was sent
	covers  uint64    // the answer covers the unlocated writes of the shared session up to this number

	unconfirmed uint64 // likewise, of lossCheck.unconfirmed
}

// Stamp returns the stamp of a position query that is about to be sent.
func (l *Ledger) Stamp() QueryStamp {
	return QueryStamp{time.Now(), l.shared.Cover(), l.lossCheck.unconfirmed.Cover()}
}

// coverPending records that the position of the shared session includes the writes that stamp covers. It does
// nothing if the answer came from another timeline than the pending writes, or if it is the flush position and some of the
// writes may be after it.
func (l *Ledger) coverPending(stamp QueryStamp, on wal.Timeline, inserted bool) {
	if t := l.pending.timeline.Load(); t != nil && t.number == on && stamp.covers != 0 && (inserted || !l.shared.MayBeUnflushed()) {
		l.shared.Located(stamp.covers)
		l.postponeSettling(stamp)
	}
}

// addPending records a successful write that was sent to the primary of the given timeline without a
// query.
func (l *Ledger) addPending(on wal.Timeline, unflushed bool, tables router.Tables) {
	l.notePendingTimeline(l.nodes.View())
	session.Raise(&l.pending.last, l.shared.WroteAtUnknownLSN(unflushed, tables))
	if l.pending.timeline.Load().number != on {
		l.pending.left.Store(uint32(on)) // the cluster has left this timeline while the write was running
	}
	if l.pending.dueLate.Load() && !l.busy() { // this may be the last write
		l.pending.dueLate.Store(false)
		l.pending.due.Reset(settleAfter)
	}
	l.settle()
}

// notePendingTimeline notes if the cluster has changed to another timeline. After a failed
// promotion, this may be an older timeline. notePendingTimeline ignores outdated views, from
// before the last such change.
func (l *Ledger) notePendingTimeline(view *topology.View) {
	old := l.pending.timeline.Load()
	if old != nil && (old.number == view.Timeline || view.Version < old.view) {
		return
	}
	next := &pendingTimeline{view.Timeline, view.Version, l.pending.last.Load()}
	l.shared.Cover() // the writes on the next timeline need a higher number than next.before
	if !l.pending.timeline.CompareAndSwap(old, next) || old == nil {
		return
	}
	if l.pending.last.Load() > max(old.before, l.shared.LocatedUpTo()) {
		l.pending.left.Store(uint32(old.number))
	}
}

// lostPending returns ErrWriteLost if the cluster has left the timeline of pending writes. Only one caller
// gets this error.
func (l *Ledger) lostPending(view *topology.View) error {
	if l.pending.timeline.Load() != nil {
		l.notePendingTimeline(view)
	}
	if l.pending.left.Load() == 0 {
		return nil
	}
	if l.lossCheck.isDue(view) {
		return errLossUndecided
	}
	left := l.pending.left.Swap(0)
	if left == 0 || l.lossCheck.keeps(view, wal.Timeline(left)) {
		return nil
	}
	// If writes with a known position are lost too, the shared session would report them with a second error.
	// This call makes it count them as reported.
	l.shared.RequiredLSN(view)
	l.lost.Add(1)
	return fault.Unsent("", fmt.Errorf("%w; this statement was not executed: the primary failed before it told the positions of the last writes on timeline %s, so they may exist or not",
		fault.ErrWriteLost, wal.Timeline(left)))
}

// settle asks for the position of the pending writes soon after the last one, unless another statement
// does so before. A failover at a later time then does not leave the writes in doubt.
func (l *Ledger) settle() {
	if l.pending.settling.Load() || l.pending.settling.Swap(true) {
		return
	}
	if !l.nodes.Go(func() {
		l.untilSettled()
		l.pending.settling.Store(false)
		if l.pending.open(&l.shared) { // addPending was called just before untilSettled returned
			l.settle()
		}
	}) {
		l.pending.settling.Store(false)
	}
}

// open reports whether writes are pending. s is the shared session.
func (t *pending) open(s *session.State) bool { return t.last.Load() > s.LocatedUpTo() }

// untilSettled returns when no write is pending. Usually other statements ask for the position.
// untilSettled asks only if they have brought no answer for settleAfter.
func (l *Ledger) untilSettled() {
	defer l.pending.due.Stop()
	for pause, failures := settleAfter, 0; l.pending.open(&l.shared); {
		l.pending.due.Reset(pause)
		select {
		case <-l.pending.due.C:
		case <-l.nodes.Context().Done():
			return
		}
		if !l.pending.open(&l.shared) || l.settled() {
			pause, failures = settleAfter, 0
		} else {
			pause, failures = settlePauses.After(failures), failures+1
		}
	}
}

// postponeSettling postpones the query of untilSettled, because the answer with this stamp has covered the older
// pending writes. So untilSettled sleeps as long as other statements ask.
func (l *Ledger) postponeSettling(stamp QueryStamp) {
	switch {
	case !l.pending.settling.Load() || time.Since(stamp.askedAt) >= longestPending: // a late answer leaves old writes pending
	case l.busy():
		l.pending.due.Reset(longestPending)
		l.pending.dueLate.Store(true)
	case l.pending.steady.Load():
		l.pending.due.Reset(longestPending)
	default:
		l.pending.due.Reset(settleAfter)
	}
}

// settled asks for the position of the pending writes, and reports whether there was an answer.
func (l *Ledger) settled() bool {
	ctx, cancel := l.nodes.ProbeContext()
	defer cancel()
	return l.locateWrites(ctx, &l.shared, QueueTimeout)
}

const (
	// settleAfter is the time without an answer after which the driver asks for the position of the pending writes.
	settleAfter = 2 * askInterval

	// longestPending replaces settleAfter while the primary is busy, or writes follow each other without a pause.
	// The shorter timer costs a single writer a tenth of its throughput, even if it is always postponed.
	longestPending = 10 * askInterval

	// steadyWithin is the longest time between two queries of writes without a pause.
	steadyWithin = askInterval * 3 / 2
)

// settlePauses are the times before the next position query for the pending writes if there was no answer.
var settlePauses = wait.Backoff{First: 50 * time.Millisecond, Longest: 2 * time.Second}
