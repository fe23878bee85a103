package ledger

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// A lossCheck decides whether a failover has lost nothing, although a session's position is after the switch
// point. That is usual: a position is an upper bound, and includes commits of others that were never
// acknowledged. Companions know whether the new primary has all commits that waited for them.
type lossCheck struct {
	unconfirmed session.State                   // the writes of this process that may not have waited for standbys
	awaited     atomic.Pointer[awaitedTimeline] // nil until a statement has waited for a bulletin
}

// An awaitedTimeline is a timeline that probes have found before companions have announced it, or replicas have told that they follow it.
type awaitedTimeline struct {
	timeline wal.Timeline
	since    time.Time
}

// bulletinTimeout is how long statements wait for that.
const bulletinTimeout = 2 * time.Second

var errLossUndecided = fault.Unsent("", fmt.Errorf("%w: %w", fault.ErrNoPrimary, lossUndecidedError{}))

// A lossUndecidedError counts as ErrNewerTimeline, because a read must not use the primary instead.
type lossUndecidedError struct{}

func (lossUndecidedError) Error() string {
	return "companions or replicas have not told yet whether the failover has lost commits"
}
func (lossUndecidedError) Unwrap() error { return ErrNewerTimeline }

// wrote records an acknowledged write. t is the zero Token if its position is not known.
func (v *lossCheck) wrote(mode pool.CommitMode, t session.Token) {
	switch {
	case mode == pool.CommitReplicated:
	case t.LSN != 0:
		v.unconfirmed.Advance(t)
	default:
		v.unconfirmed.WroteAtUnknownLSN(mayBeUnflushed(mode), router.Tables{})
	}
}

// answered records the position t, which is the answer to q.
func (v *lossCheck) answered(q QueryStamp, call *pool.Call, t session.Token) {
	if u := &v.unconfirmed; q.unconfirmed > u.LocatedUpTo() && (call.Inserted || !u.MayBeUnflushed()) {
		u.Advance(t)
		u.Located(q.unconfirmed)
	}
}

// isDue reports whether companions are about to announce the timeline of view.
func (v *lossCheck) isDue(view *topology.View) bool {
	return view.Told.Epoch != 0 && view.Told.Timeline < view.Timeline && v.mayWait(view)
}

// mayWait reports whether statements may still wait for news of the timeline of view.
func (v *lossCheck) mayWait(view *topology.View) bool {
	a := v.awaited.Load()
	if a == nil || a.timeline != view.Timeline {
		v.awaited.CompareAndSwap(a, &awaitedTimeline{view.Timeline, time.Now()})
		return true
	}
	return time.Since(a.since) < bulletinTimeout
}

// keeps reports whether the timeline of view has all acknowledged writes on the timeline old.
func (v *lossCheck) keeps(view *topology.View, old wal.Timeline) bool {
	told := &view.Told
	if told.KeptSince == 0 || told.KeptSince > old || told.Timeline != view.Timeline || old >= view.Timeline {
		return false
	}
	t := v.unconfirmed.Token()
	beforeSwitch := t.Timeline == old && view.History.Holds(wal.Position{Timeline: old, LSN: t.LSN}, view.Timeline) == wal.Kept
	return !v.unconfirmed.HasUnlocated() && (t.Timeline < old || beforeSwitch)
}

// excuses reports whether s has lost nothing. A replica can show a commit that was never confirmed, so a read
// on a replica after the switch point remains a loss.
func (v *lossCheck) excuses(view *topology.View, s *session.State, loss *session.Loss) bool {
	read := s.OnReplica().Load()
	unconfirmed := loss.Shown && view.History.Holds(wal.Position{Timeline: read.Timeline, LSN: read.At}, view.Timeline) == wal.Lost
	return v.keeps(view, loss.Timeline()) && !unconfirmed
}

// allWrites returns a position that covers all acknowledged writes while a new primary is being promoted, or 0.
func (v *lossCheck) allWrites(view *topology.View) wal.LSN {
	end := view.Told.Acknowledged
	t := v.unconfirmed.Token()
	if v.unconfirmed.HasUnlocated() || view.Told.Timeline != view.Timeline || (t.Timeline == view.Timeline && t.LSN > end) {
		return 0
	}
	return end
}

// mayBeUnflushed reports whether a commit may be after the flush position.
func mayBeUnflushed(mode pool.CommitMode) bool { return mode < pool.CommitFlushed }
