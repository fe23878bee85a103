package helios

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// askInterval is for writes without a session of their own. It is the shortest time between two such
// writes that ask for their WAL position. Not every write asks, because the question costs client
// and server about a third of a small write.
const askInterval = time.Millisecond

// A tail holds the newest writes without a session of their own, as long as their WAL positions are
// unknown. A write gets into the tail if another write has asked for its position a moment
// before. The next question covers the whole tail. Its writes count among the unlocated
// writes of Cluster.dbSession.
//
// If the cluster leaves the timeline of the tail before the next question, it is not known whether
// the new timeline contains these writes. One caller then gets ErrWriteLost. The writes stay in the
// tail until the new primary has returned a position: if they exist there, later reads must see them.
type tail struct {
	askedAt  atomic.Int64                 // when the last question was sent, as Cluster.elapsed; 0 before the first
	last     atomic.Uint64                // serial number of the newest write in the tail; the unlocated writes are numbered from 1
	timeline atomic.Pointer[tailTimeline] // nil before the first write
	left     atomic.Uint32                // timeline that the cluster has left while the tail had writes; 0 if there is none; reset by lostTail
	settling atomic.Bool                  // whether untilSettled is running
	due      *time.Timer                  // wakes untilSettled
	dueLate  atomic.Bool                  // whether due was set to longestTail, because the primary was busy
}

// A tailTimeline is the timeline of the writes that are added to the tail.
type tailTimeline struct {
	number wal.Timeline
	view   uint64 // version of the view that has shown it first
	before uint64 // number of the last write on an earlier timeline
}

// asksPosition reports whether a statement asks for the position of the session's writes. In a session
// of the application it always does, so that the session learns exactly what a failover has lost. Other
// statements do if the last question is older than interval.
func (c *Cluster) asksPosition(session *Session, interval time.Duration) bool {
	now, last := c.elapsed(), c.tail.askedAt.Load()
	if session == &c.dbSession && last != 0 && now-last < int64(interval) {
		return false
	}
	return c.tail.askedAt.CompareAndSwap(last, now) || session != &c.dbSession
}

// writeAsksPosition is like asksPosition, for a write. The more statements run on the primary, the less
// often writes ask. Reads that need the position still ask once in askInterval.
func (c *Cluster) writeAsksPosition(session *Session) bool {
	return c.asksPosition(session, min(askInterval*time.Duration(1+c.primaryLoad()/busyFrom), longestAskInterval))
}

const (
	// busyFrom is the number of running statements from which the primary counts as busy.
	busyFrom = 4
	// longestAskInterval is the time after which a write asks even on a very busy primary.
	longestAskInterval = 4 * askInterval
)

// busy reports whether so many statements run on the primary that another write is likely to follow.
func (c *Cluster) busy() bool { return c.primaryLoad() >= busyFrom }

// primaryLoad returns the number of statements that run on the primary, or wait for a connection to it.
func (c *Cluster) primaryLoad() int {
	if n := c.routes.Load().primary; n != nil {
		return n.load.Inflight()
	}
	return 0
}

// A question asks the primary for its WAL position.
type question struct {
	askedAt time.Time // a time before it was sent
	covers  uint64    // the answer covers this number of unlocated writes of Cluster.dbSession
}

// ask returns a question that is about to be sent.
func (c *Cluster) ask() question { return question{c.now(), c.dbSession.unlocated.Load()} }

// coverTail records that the position of dbSession includes the writes that q covers. It does
// nothing if the answer came from another timeline than the tail, or if some of the writes may be
// after the flush position.
func (c *Cluster) coverTail(q question, on wal.Timeline) {
	if t := c.tail.timeline.Load(); t != nil && t.number == on && q.covers != 0 && !c.dbSession.mayBeUnflushed() {
		c.dbSession.located(q.covers)
		c.postponeSettling(q)
	}
}

// addToTail records a successful write that was sent to the primary of the given timeline without a
// question.
func (c *Cluster) addToTail(on wal.Timeline, unflushed bool) {
	c.leaveTail(c.routes.Load().view)
	n := c.dbSession.mayHaveWritten(unflushed)
	raise(&c.dbSession.lastAcked, n)
	raise(&c.tail.last, n)
	if c.tail.timeline.Load().number != on {
		c.tail.left.Store(uint32(on)) // the cluster has left this timeline while the write was running
	}
	if c.tail.dueLate.Load() && !c.busy() { // this may be the last write
		c.tail.dueLate.Store(false)
		c.tail.due.Reset(settleAfter)
	}
	c.settleTail()
}

// leaveTail begins a new tail if the cluster has changed to another timeline. After a failed
// promotion, this may be an older timeline. leaveTail ignores outdated views, from
// before the tail began.
func (c *Cluster) leaveTail(view *topology.View) {
	old := c.tail.timeline.Load()
	if old != nil && (old.number == view.Timeline || view.Version < old.view) {
		return
	}
	next := &tailTimeline{view.Timeline, view.Version, c.tail.last.Load()}
	if !c.tail.timeline.CompareAndSwap(old, next) || old == nil {
		return
	}
	if c.tail.last.Load() > max(old.before, c.dbSession.locatedUpTo.Load()) {
		c.tail.left.Store(uint32(old.number))
	}
}

// lostTail returns ErrWriteLost if the cluster has left the timeline of a tail. Only one caller
// gets this error.
func (c *Cluster) lostTail(view *topology.View) error {
	if c.tail.timeline.Load() != nil {
		c.leaveTail(view)
	}
	if c.tail.left.Load() == 0 {
		return nil
	}
	left := c.tail.left.Swap(0)
	if left == 0 {
		return nil
	}
	// If writes with a known position are lost too, dbSession would report them with a second error.
	// This call makes it count them as reported.
	c.dbSession.requiredLSN(view)
	c.counts.writesLost.Add(1)
	return unsent("", fmt.Errorf("%w; this statement was not executed: the primary failed before it told the positions of the last writes on timeline %s, so they may exist or not",
		ErrWriteLost, wal.Timeline(left)))
}

// settleTail asks for the position of the tail soon after its last write, unless another statement
// does so before. A failover at a later time then does not leave the writes in doubt.
func (c *Cluster) settleTail() {
	if c.tail.settling.Load() || c.tail.settling.Swap(true) {
		return
	}
	if !c.inBackground(func() {
		c.untilSettled()
		c.tail.settling.Store(false)
		if c.tail.open(&c.dbSession) { // addToTail was called just before untilSettled returned
			c.settleTail()
		}
	}) {
		c.tail.settling.Store(false)
	}
}

// open reports whether there are writes in the tail. session is Cluster.dbSession.
func (t *tail) open(session *Session) bool { return t.last.Load() > session.locatedUpTo.Load() }

// untilSettled returns when the tail is empty. Usually other statements ask for the position.
// untilSettled asks only if they have brought no answer for settleAfter.
func (c *Cluster) untilSettled() {
	defer c.tail.due.Stop()
	for pause, failures := settleAfter, 0; c.tail.open(&c.dbSession); {
		c.tail.due.Reset(pause)
		select {
		case <-c.tail.due.C:
		case <-c.ended.Done():
			return
		}
		if !c.tail.open(&c.dbSession) || c.settled() {
			pause, failures = settleAfter, 0
		} else {
			pause, failures = min(settlePause<<failures, longestSettlePause), min(failures+1, 10)
		}
	}
}

// postponeSettling postpones the question of untilSettled, because the answer to q has covered the older writes
// of the tail. So untilSettled sleeps as long as other statements ask.
func (c *Cluster) postponeSettling(q question) {
	switch {
	case !c.tail.settling.Load() || time.Since(q.askedAt) >= longestTail: // a late answer leaves old writes in the tail
	case c.busy():
		c.tail.due.Reset(longestTail)
		c.tail.dueLate.Store(true)
	default:
		c.tail.due.Reset(settleAfter)
	}
}

// settled asks for the position of the tail, and reports whether there was an answer.
func (c *Cluster) settled() bool {
	ctx, cancel := context.WithTimeout(c.ended, c.config.ProbeTimeout)
	defer cancel()
	return c.learnPosition(ctx, &c.dbSession, longestTurn) == nil
}

const (
	// settleAfter is the time without an answer after which the driver asks for the position of the tail.
	settleAfter = 2 * askInterval

	// longestTail replaces settleAfter while the primary is busy. The shorter timer costs busy writers
	// 3 % more processor time, even if it is always postponed.
	longestTail = 10 * askInterval

	// settlePause is the time before the next question for the position of the tail if there was no
	// answer. It doubles with each failure, up to longestSettlePause.
	settlePause        = 50 * time.Millisecond
	longestSettlePause = 2 * time.Second
)
