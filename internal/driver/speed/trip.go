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
	noise    atomic.Int64 // what an average empty round trip takes longer, because of the network or a busy machine
	pinged   atomic.Bool  // whether noise was measured
	queuedIn atomic.Int32 // a bit for each probe that was noticeably slower; the lowest is for the last one
}

// Shortest returns the shortest recent round trip; 0 before the first.
func (t *Trip) Shortest() time.Duration { return time.Duration(t.shortest.Load()) }

// Saw takes the time of any answer.
func (t *Trip) Saw(d time.Duration) {
	if d < t.Shortest() {
		t.shortest.Store(int64(max(d, 1)))
	}
}

// Probed takes the time of a probe. It raises the shortest time only slowly, so that a queue does not count as distance.
func (t *Trip) Probed(d time.Duration) {
	shortest, queuedIn := d, t.queuedIn.Load()<<1
	if old := t.Shortest(); old != 0 {
		shortest = min(d, old+old/8+1)
	}
	if d-shortest > 2*Noticeable { // the probe itself may take one
		queuedIn |= 1
	}
	t.shortest.Store(int64(shortest))
	t.queuedIn.Store(queuedIn)
}

// Queued reports whether one of the last three probes has waited.
func (t *Trip) Queued() bool { return t.queuedIn.Load()&0b111 != 0 }

// Pinged takes the times of several empty round trips. A measurement that is much slower than the last has little effect.
func (t *Trip) Pinged(shortest, average time.Duration) {
	noise := average - shortest
	if old := t.Noise(); t.pinged.Load() {
		shortest = min(shortest, 2*t.Shortest()+Noticeable/10)
		noise = (old + min(average-shortest, 4*old+Noticeable)) / 2
	}
	t.shortest.Store(int64(shortest))
	t.noise.Store(int64(noise))
	t.pinged.Store(true)
}

// WasPinged reports whether Pinged was called.
func (t *Trip) WasPinged() bool { return t.pinged.Load() }

// Noise returns what an average round trip takes longer than the shortest.
func (t *Trip) Noise() time.Duration { return time.Duration(t.noise.Load()) }
