package speed

import "sync/atomic"

// The penalty of a text is the number of fast and small executions that it needs without a group. It is trusted at 0.
const (
	penaltyAtFirst    = 4    // also after a late group or a slow execution, which may have another cause
	PenaltyForFailure = 50   // an error in a group
	PenaltyForHarm    = 1000 // a large answer, or a slow execution of a text with a high suspicion
	maxPenalty        = 20_000
)

// One stall of a server or of this process looks like a slow text. Only their frequency tells them apart. So the
// suspicion of a text rises with each incident, and falls by one with each read that a group answers.
const (
	suspicionPerIncident = 1000
	highSuspicion        = 4 * suspicionPerIncident
	maxSuspicion         = 2 * highSuspicion
)

// Statements has the times of recent statements, by a hash of their texts without comments. The zero value is ready for use, and it is
// safe for concurrent use.
type Statements [1024]textSet

// A textSet has what is known about the texts whose hashes have the same remainder.
type textSet struct {
	costs   costs
	records [4]record
	added   atomic.Uint32 // number of texts that have got a record
}

// A record decides whether a text may join a group.
type record struct {
	hash               atomic.Uint64
	penalty, suspicion atomic.Int32
}

// A Text stands for one statement in Statements.
type Text struct {
	*costs
	*record
}

// Of returns the text with the given router.Statement.Fingerprint. A new one replaces the oldest record of its set.
func (s *Statements) Of(hash uint64) Text {
	set := &s[hash%uint64(len(s))]
	for i := range set.records {
		if r := &set.records[i]; r.hash.Load() == hash {
			return Text{&set.costs, r}
		}
	}
	r := &set.records[set.added.Add(1)%uint32(len(set.records))]
	r.penalty.Store(penaltyAtFirst)
	r.suspicion.Store(0)
	r.hash.Store(hash)
	return Text{&set.costs, r}
}

// Trusted reports whether the text may join a group.
func (r *record) Trusted() bool { return r.penalty.Load() == 0 }

// AddPenalty adds n, which may be negative, to the penalty of the text.
func (r *record) AddPenalty(n int32) { addWithin(&r.penalty, n, maxPenalty) }

// Doubt gives the text at least the penalty of a new one. If it was trusted, an incident raises its suspicion.
// So a group counts once, however many of its reads have this text.
func (r *record) Doubt(incident bool) {
	if incident && r.Trusted() {
		addWithin(&r.suspicion, suspicionPerIncident, maxSuspicion)
	}
	r.penalty.Store(max(r.penalty.Load(), penaltyAtFirst))
}

// Answered records a read that a group has answered.
func (r *record) Answered() { addWithin(&r.suspicion, -1, maxSuspicion) }

// Delayed records a slow execution without a group. The penalties of several do not add up, because a stall delays
// all connections. A text that is slow once in a hundred times keeps its high suspicion, and so stays out of groups.
func (r *record) Delayed() {
	r.Doubt(false)
	if r.suspicion.Load() >= highSuspicion {
		r.penalty.Store(max(r.penalty.Load(), PenaltyForHarm))
	}
}

// addWithin adds n to v, and keeps it between 0 and most. It writes nothing if v stays the same, as it does for most reads.
func addWithin(v *atomic.Int32, n, most int32) {
	old := v.Load()
	if next := min(max(old+n, 0), most); next != old {
		v.CompareAndSwap(old, next)
	}
}
