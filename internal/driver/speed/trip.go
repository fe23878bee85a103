package speed

import (
	"sync/atomic"
	"time"
)

// Noticeable is the shortest delay that is no noise.
const Noticeable = time.Millisecond

// A Trip estimates the round trip to one node, and tells its distance from its queue. The zero value has no measurement. It is safe
// for concurrent use.
type Trip struct {
	shortest atomic.Int64 // the shortest recent time of an answer
	noise    atomic.Int64 // what an average probe takes longer, because of the network or a busy machine
	queuedIn atomic.Int32 // a bit for each probe that was noticeably slower; the lowest is for the last one
}

// Shortest returns the shortest recent round trip; 0 before the first probe.
func (t *Trip) Shortest() time.Duration { return time.Duration(t.shortest.Load()) }

// Noise returns what an average round trip takes longer than the shortest.
func (t *Trip) Noise() time.Duration { return time.Duration(t.noise.Load()) }

// Queued reports whether one of the last three probes has waited.
func (t *Trip) Queued() bool { return t.queuedIn.Load()&0b111 != 0 }

// Forget lets the next probe set the shortest time, however long it takes.
func (t *Trip) Forget() { t.shortest.Store(0) }

// Saw takes the time until an answer. A statement that has failed or was cancelled may have taken less than a round trip.
func (t *Trip) Saw(d time.Duration) {
	if d < t.Shortest() {
		t.shortest.Store(int64(max(d, 1)))
	}
}

// Probed takes the time of a probe. Only probes raise the shortest time, because the time of a read does not tell a slow statement from a
// distant server. They do so slowly, so that a queue does not count as distance.
func (t *Trip) Probed(d time.Duration) {
	shortest, queuedIn := max(d, 1), t.queuedIn.Load()<<1
	if old := t.Shortest(); old != 0 {
		shortest = min(shortest, old+old/8+1)
	}
	beyond := max(d-shortest, 0)
	if beyond > 2*Noticeable { // the probe itself may take one
		queuedIn |= 1
	}
	t.shortest.Store(int64(shortest))
	t.noise.Store(int64(t.Noise()+min(beyond, 4*t.Noise()+Noticeable)) / 2)
	t.queuedIn.Store(queuedIn)
}
