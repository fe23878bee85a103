package nodes

import (
	"sync/atomic"
	"time"
)

// Noticeable is the shortest delay that is no noise.
const Noticeable = time.Millisecond

// A roundTrip tells a node's distance from its queue. Only speed depends on it, so concurrent calls may lose each other's
// updates. The zero value has no measurement.
type roundTrip struct {
	shortest atomic.Int64 // the shortest recent time of an answer
	queuedIn atomic.Int32 // a bit for each probe that was noticeably slower; the lowest is for the last one
}

// probed takes the time of a probe. Only probes raise the shortest time, and slowly, so that a queue does not count as distance.
func (t *roundTrip) probed(d time.Duration) {
	shortest, queuedIn := d, t.queuedIn.Load()<<1
	if old := t.shortest.Load(); old != 0 {
		shortest = min(d, time.Duration(old+old/8+1))
	}
	if d-shortest > 2*Noticeable { // the probe itself may take one
		queuedIn |= 1
	}
	t.shortest.Store(int64(shortest))
	t.queuedIn.Store(queuedIn)
}

// Trip returns the shortest recent round trip to n; 0 before the first probe.
func (n *Node) Trip() time.Duration { return time.Duration(n.trip.shortest.Load()) }

// HasQueue reports whether one of the last three probes of n has waited, or whether statements wait for its pool.
func (n *Node) HasQueue() bool {
	return n.trip.queuedIn.Load()&0b111 != 0 || n.Running() >= n.set.cfg.Pool.MaxConns
}

// BeyondTrip takes the time of a statement on n, and returns the part in which it has waited or was executed. The round trip to
// the primary does not count either: a read on the primary needs it too. A usual round trip may take twice as long as the shortest.
func (n *Node) BeyondTrip(d time.Duration) time.Duration {
	trip := n.trip.shortest.Load()
	if int64(d) < trip {
		n.trip.shortest.Store(int64(max(d, 1)))
	}
	if primary := n.set.Routes().Primary; primary != nil {
		trip = max(trip, primary.trip.shortest.Load())
	}
	return max(d-2*time.Duration(trip), 0)
}
