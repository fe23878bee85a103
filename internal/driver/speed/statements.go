package speed

import (
	"math/rand/v2"
	"sync/atomic"
)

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
	costs costs
	// Each entry has the high bits of a hash, and a record in the low bits. A text that has no entry has penaltyAtFirst.
	entries [4]atomic.Uint64
}

// A record is what decides whether a text may join a group. Each number fits in 16 bits.
type record struct{ penalty, suspicion int }

const recordMask = 1<<32 - 1

func (r record) pack() uint64 { return uint64(r.suspicion<<16 | r.penalty) }

func unpack(value uint64) record { return record{int(uint16(value)), int(uint16(value >> 16))} }

// A Text stands for one statement in Statements.
type Text struct {
	set *textSet
	tag uint64 // never 0
}

// Of returns the text with the given router.Statement.Fingerprint.
func (s *Statements) Of(hash uint64) Text {
	return Text{&s[hash%uint64(len(s))], hash&^recordMask | 1<<63}
}

// find returns the entry of t with its value. If there is none, it returns one to replace.
func (t Text) find() (entry *atomic.Uint64, value uint64, r record) {
	for i := range t.set.entries {
		if value = t.set.entries[i].Load(); value&^recordMask == t.tag {
			return &t.set.entries[i], value, unpack(value)
		} else if value == 0 {
			return &t.set.entries[i], 0, record{penalty: penaltyAtFirst} // entries are filled in order, and never emptied
		}
	}
	entry = &t.set.entries[rand.IntN(len(t.set.entries))]
	return entry, entry.Load(), record{penalty: penaltyAtFirst}
}

// Trusted reports whether the text may join a group.
func (t Text) Trusted() bool {
	_, _, r := t.find()
	return r.penalty == 0
}

// AddPenalty adds n, which may be negative, to the penalty of the text.
func (t Text) AddPenalty(n int) {
	t.change(func(r record) record { return record{min(max(r.penalty+n, 0), maxPenalty), r.suspicion} })
}

// Doubt gives the text at least the penalty of a new one. If it was trusted, an incident raises its suspicion.
// So a group counts once, however many of its reads have this text.
func (t Text) Doubt(incident bool) {
	t.change(func(r record) record {
		if incident && r.penalty == 0 {
			r.suspicion = min(r.suspicion+suspicionPerIncident, maxSuspicion)
		}
		return record{max(r.penalty, penaltyAtFirst), r.suspicion}
	})
}

// Answered records a read that a group has answered.
func (t Text) Answered() {
	t.change(func(r record) record { return record{r.penalty, max(r.suspicion-1, 0)} })
}

// Delayed records a slow execution without a group. The penalties of several do not add up, because a stall delays
// all connections. A text that is slow once in a hundred times keeps its high suspicion, and so stays out of groups.
func (t Text) Delayed() {
	t.change(func(r record) record {
		if r.suspicion >= highSuspicion {
			r.penalty = max(r.penalty, PenaltyForHarm)
		}
		return record{max(r.penalty, penaltyAtFirst), r.suspicion}
	})
}

func (t Text) change(f func(record) record) {
	for {
		entry, old, r := t.find()
		if next := t.tag | f(r).pack(); next == old || entry.CompareAndSwap(old, next) {
			return
		}
	}
}
