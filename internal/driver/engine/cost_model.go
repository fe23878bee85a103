package engine

import (
	"hash/maphash"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/driver/nodes"
)

// A costModel learns how long reads take on the primary and on replicas. So an instance notices queues that other
// instances cause. Only speed depends on it, and concurrent calls may lose each other's updates. With the zero
// value, no read waits or spills.
type costModel struct {
	texts [1024]textCosts // by the hash of a statement
	reads atomic.Int32    // global reads that have no answer yet
}

// textCosts are those of one statement.
type textCosts struct {
	primary, replica average     // its times beyond the round trip
	waiting          portion     // of its reads that wait if the replicas lack a commit
	spilling         portion     // of its reads that the primary takes although a replica could answer
	queued           atomic.Bool // whether the replica of its last read had a queue for other statements too
	guesses          guesses     // with a tracker, because their success depends on the tables
	reads            atomic.Uint32
}

const (
	noticeable = nodes.Noticeable
	// A side that gets no reads would keep its old time. So one read in forgetEvery ignores it.
	forgetEvery = 64
)

// prefersPrimary is the rule for both waiting and spilling. wait is the time until a replica has what the read needs. Time on the
// primary counts more, because there a read also delays writes. If it should help, it counts only a little more.
func prefersPrimary(primary, replica, wait time.Duration, helps bool) bool {
	if helps {
		return wait+replica > primary+primary/8
	}
	return wait+replica > 4*primary
}

// An average is a moving average of times.
type average struct {
	value, last atomic.Int64
	falls       atomic.Bool // whether the last time was shorter than the one before
}

func (a *average) get() time.Duration { return time.Duration(a.value.Load()) }

// add takes the time of one read. A single stall counts only as twice the usual time. An outdated average gives way to a shorter time at once.
func (a *average) add(d time.Duration, outdated bool) {
	value := a.value.Load()
	if outdated {
		value = min(value, int64(d))
	}
	before := a.last.Swap(int64(d))
	a.value.Store((value + min(int64(d), max(2*value, before))) / 2)
	a.falls.Store(int64(d) < before)
}

// A portion is a part of the reads, in steps. If instances followed their last answers at once, they would all change
// sides together, and overload each server in turn.
type portion struct{ steps atomic.Int32 }

const portionSteps = 16

// moveIf moves the portion by one step up or down.
func (p *portion) moveIf(should bool, step int32) {
	if steps := p.steps.Load() + step; should && steps >= 0 && steps <= portionSteps {
		p.steps.Store(steps)
	}
}

// includes draws whether a read belongs to the portion.
func (p *portion) includes() bool { return rand.Int32N(portionSteps) < p.steps.Load() } //nolint:gosec // it only spreads the reads

// An expectation has the advice of the cost model for one read, and measures its time. The zero value measures nothing.
type expectation struct {
	waits   bool          // whether the read should wait if the replicas lack a commit
	spills  bool          // whether the primary should take it in any case
	costly  bool          // whether it is slow, or meets a queue
	wasFast bool          // whether a replica has answered the last read of the text at once
	primary time.Duration // its time on the primary

	costs *textCosts
	circumstances
	forgets *average // nil for most reads
	sentAt  int64    // nodes.Set.Elapsed when the read got its node; 0 if it has none
}

var textSeed = maphash.MakeSeed()

// The circumstances of a read are what it knows besides the times of its text.
type circumstances struct {
	wait  time.Duration // until it can be sent to a replica that lacks a commit
	queue time.Duration // the least time on the primary if all concurrent reads of this instance went there
	spill bool          // the key of the DSN
}

// expect returns the expectation for one execution of a text.
func (m *costModel) expect(sql string, now circumstances) expectation {
	t := &m.texts[maphash.String(textSeed, sql)%uint64(len(m.texts))]
	primary, replica, last := t.primary.get(), t.replica.get(), time.Duration(t.replica.last.Load())
	e := expectation{
		waits: t.waiting.includes(), spills: now.spill && t.spilling.includes(),
		costly: max(primary, replica, now.queue) >= noticeable, wasFast: last != 0 && last < noticeable, primary: primary,
		costs: t, circumstances: now,
	}
	switch t.reads.Add(1) % forgetEvery {
	case 0:
		e.forgets = &t.primary
		e.waits, e.spills = e.advice(0, replica)
	case forgetEvery / 2:
		e.forgets = &t.replica
		e.waits, e.spills = e.advice(primary, 0)
	}
	return e
}

// advice applies the rule to the given times. A replica is not busy unless its delay is noticeable. If nothing else
// shows a queue, the delay must be large, because the arguments of the reads may be its cause.
func (e *expectation) advice(primary, replica time.Duration) (waits, spills bool) {
	waits = !prefersPrimary(max(primary, e.queue), replica, e.wait, e.spill)
	return waits, e.spill && prefersPrimary(primary, replica, -noticeable, e.costs.queued.Load())
}

// start is called when the read has got its node, before it waits for a connection.
func (e *expectation) start(set *nodes.Set) {
	if e.costs != nil {
		e.sentAt = max(set.Elapsed(), 1)
	}
}

// stop is called when the node at p has answered.
func (e *expectation) stop(set *nodes.Set, p *place) {
	if e.sentAt != 0 {
		if p.replica && e.spill {
			e.costs.queued.Store(p.node.HasQueue())
		}
		e.took(p.node.BeyondTrip(time.Duration(set.Elapsed()-e.sentAt)), p.replica)
		e.sentAt = 0
	}
}

// took teaches the model the time of the read. The worse side then gets fewer reads. That stops as soon as its times fall: by
// the end of its queue, far too many reads would have left it.
func (e *expectation) took(d time.Duration, onReplica bool) {
	t := e.costs
	side := &t.primary
	if onReplica {
		side = &t.replica
	}
	side.add(max(d, 1), side == e.forgets)
	waits, spills := e.advice(t.primary.get(), t.replica.get())
	if !t.primary.falls.Load() {
		t.waiting.moveIf(waits, +1)
		t.spilling.moveIf(!spills, -1)
	}
	if !t.replica.falls.Load() {
		t.waiting.moveIf(!waits, -1)
		t.spilling.moveIf(spills, +1)
	}
}
