package guard

import (
	"time"
)

// A task is what the guard does with the server.
type task string

const (
	taskNone         task = "nothing"
	taskRefuseWrites task = "refuse writes"
	taskUpstream     task = "take WAL from the primary"
)

// A watch is what the guard knows about its companion. All times are measured with the guard's
// clock.
type watch struct {
	orders   Orders
	heard    time.Duration // time of the last event: orders arrived, the companion ended, or the guard continued after a freeze
	ahead    time.Duration // how far the guard's clock is ahead of the companion's
	orphaned bool          // the companion has ended
	excused  bool          // the companion got more time, because the guard was frozen too
}

// hear takes new orders, which have just arrived.
func (w *watch) hear(o Orders, now time.Duration) {
	// The difference of the clocks includes the time in transit, so the smallest one is the best.
	if ahead := now - o.Now; w.heard == 0 || ahead < w.ahead {
		w.ahead = ahead
	}
	w.orders, w.heard, w.excused = o, now, false
}

// orphan notes that the companion has just ended.
func (w *watch) orphan(now time.Duration) { w.orphaned, w.heard = true, now }

// lateness is how late a timer may fire. If it fires later, the machine counts as having been
// frozen.
const lateness = 250 * time.Millisecond

// excuse gives the companion more time if the guard's timer has fired too late. Then the guard was
// frozen, and the companion probably too. The companion gets more time at most once before its next
// orders.
func (w *watch) excuse(due, now time.Duration) bool {
	mayWait := !w.orphaned && !w.excused && !w.orders.RefuseWrites
	firedLate := now-due >= lateness
	if !mayWait || !firedLate {
		return false
	}
	w.heard, w.excused = now, true
	return true
}

// next returns the next task and when it is due.
func (w *watch) next() (t task, due time.Duration) {
	o, silent := w.orders, w.heard+w.orders.Silence
	switch {
	case o.RefuseWrites:
		return taskRefuseWrites, 0
	case o.WritesUntil != 0 && w.orphaned:
		return taskRefuseWrites, o.WritesUntil + w.ahead
	case o.WritesUntil != 0:
		return taskRefuseWrites, max(o.WritesUntil+w.ahead, silent)
	// After the end of the companion, the guard need not change the upstream: the companion's port
	// refuses connections, so the standby connects to the primary by itself.
	case o.Upstream != "" && !w.orphaned:
		return taskUpstream, silent
	}
	return taskNone, 0
}
