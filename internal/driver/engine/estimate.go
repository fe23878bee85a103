package engine

import (
	"time"

	"github.com/heliosdb/helios/internal/driver/speed"
)

// This file gets the advice of package speed for a read, and tells it how long the read has taken.

// expect sets q.expected, if q needs it. Other reads do not look at the clock.
func (c *chooser) expect(q *query) {
	if q.expected.Guesses != nil || (q.level.Kind != LevelGlobal && !c.config.Spill) {
		return
	}
	wait := max(min(c.waiters.UsualDelay(), q.catchUp), speed.Noticeable) + 2*c.nodes.PrimaryTrip() // with the position query and a poll
	now := speed.Circumstances{Wait: wait, Spill: c.config.Spill}
	if !now.Spill { // with it, reads reach the primary, and measure its queue
		now.Queue = speed.Noticeable * time.Duration((int(c.globalReads.Load())-1)/c.config.crowd())
	}
	q.expected = c.times.Of(q.stmt.Fingerprint()).Expect(now)
}

// startEstimate is called when the read has got its node, before it waits for a connection.
func (r *run) startEstimate() {
	if r.q.expected.Guesses != nil {
		r.placedAt = max(r.dc.cluster.nodes.Elapsed(), 1)
	}
}

// noteAnswer is called when the first row or the end has arrived without an error.
func (r *run) noteAnswer() {
	switch n := r.place.node; {
	case r.shared != nil:
		r.shared.read.Alone.Answered(n)
	case r.placedAt != 0:
		n.Trip().Saw(time.Duration(r.dc.cluster.nodes.Elapsed() - r.placedAt))
	}
}

// stopEstimate is called when the node has answered, or the read has failed.
func (r *run) stopEstimate() {
	if n := r.place.node; r.placedAt != 0 {
		took := time.Duration(r.dc.cluster.nodes.Elapsed() - r.placedAt)
		r.q.expected.Took(n.BeyondTrip(took), r.place.replica, n.HasQueue())
		r.placedAt = 0
	}
}
