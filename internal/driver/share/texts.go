package share

import (
	"hash/maphash"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// fastTime is the time that a fast read takes at most, beyond an empty round trip.
	fastTime = time.Millisecond
	// smallSize is the maximum size of the arguments of a small read, and that of its answer, in bytes.
	smallSize = 8 << 10
)

// The penalty of a text is the number of fast and small executions that it needs without a group. It is trusted at 0.
const (
	penaltyAtFirst    = 4    // also after a late group or a slow execution, which may have another cause
	penaltyForFailure = 50   // an error in a group
	penaltyForHarm    = 1000 // a large answer, or a slow execution of a text with a high suspicion
	maxPenalty        = 20_000
)

// One stall of a server or of this process looks like a slow text. Only their frequency tells them apart. So the
// suspicion of a text rises with each incident (see line.late), and falls by one with each read that a group answers.
const (
	suspicionPerIncident = 1000
	highSuspicion        = 4 * suspicionPerIncident
	maxSuspicion         = 2 * highSuspicion
)

// readsSettings matches the texts that may show the lock_timeout of a group. They are never trusted.
var readsSettings = regexp.MustCompile(`(?i)lock_timeout|pg_(show_all_)?settings|current_setting"?\s*\(\s*[^'\s]`)

// texts remembers the records of recent texts. Each entry has the high bits of a hash, and the record in the low
// bits. A text that has no entry has penaltyAtFirst.
type texts [1024]textSet

type textSet [4]atomic.Uint64

// A record is what is known about the speed of a text. Each number fits in 16 bits.
type record struct{ penalty, suspicion int }

const recordMask = 1<<32 - 1

func (r record) pack() uint64 { return uint64(r.suspicion<<16 | r.penalty) }

func unpack(value uint64) record { return record{int(uint16(value)), int(uint16(value >> 16))} }

// A text names the entry of an SQL text, which need not exist.
type text struct {
	set *textSet
	tag uint64 // never 0
}

var textSeed = maphash.MakeSeed()

// of returns the text for sql, without regard to its comments.
func (t *texts) of(sql string) text {
	hash := hashWithoutComments(sql)
	return text{&t[hash%uint64(len(t))], hash&^recordMask | 1<<63}
}

// hashWithoutComments ignores comments and the white space around them. It does not know nested comments and
// dollar quotes. That is harmless: the hash only decides whether a read joins a group.
func hashWithoutComments(sql string) uint64 {
	if !strings.Contains(sql, "/*") && !strings.Contains(sql, "--") {
		return maphash.String(textSeed, strings.TrimSpace(sql))
	}
	var h maphash.Hash
	h.SetSeed(textSeed)
	for i, quoted := 0, false; i < len(sql); i++ {
		var end string
		switch {
		case sql[i] == '\'':
			quoted = !quoted
		case quoted:
		case strings.HasPrefix(sql[i:], "/*"):
			end = "*/"
		case strings.HasPrefix(sql[i:], "--"):
			end = "\n"
		}
		if end != "" {
			h.WriteString(strings.TrimSpace(sql[:i]))
			_, sql, _ = strings.Cut(sql[i+2:], end)
			i = -1
		}
	}
	h.WriteString(strings.TrimSpace(sql))
	return h.Sum64()
}

// find returns the entry of t with its value. If there is none, it returns one to replace.
func (t text) find() (entry *atomic.Uint64, value uint64, r record) {
	for i := range t.set {
		if value = t.set[i].Load(); value&^recordMask == t.tag {
			return &t.set[i], value, unpack(value)
		} else if value == 0 {
			return &t.set[i], 0, record{penalty: penaltyAtFirst} // entries are filled in order, and never emptied
		}
	}
	entry = &t.set[rand.IntN(len(t.set))]
	return entry, entry.Load(), record{penalty: penaltyAtFirst}
}

// trusted reports whether the text may join a group.
func (t text) trusted() bool {
	_, _, r := t.find()
	return r.penalty == 0
}

// addPenalty adds n, which may be negative, to the penalty of the text.
func (t text) addPenalty(n int) {
	t.change(func(r record) record { return record{min(max(r.penalty+n, 0), maxPenalty), r.suspicion} })
}

// doubt gives the text at least the penalty of a new one. If it was trusted, an incident raises its suspicion.
// So a group counts once, however many of its reads have this text.
func (t text) doubt(incident bool) {
	t.change(func(r record) record {
		if incident && r.penalty == 0 {
			r.suspicion = min(r.suspicion+suspicionPerIncident, maxSuspicion)
		}
		return record{max(r.penalty, penaltyAtFirst), r.suspicion}
	})
}

// answered records a read that a group has answered.
func (t text) answered() {
	t.change(func(r record) record { return record{r.penalty, max(r.suspicion-1, 0)} })
}

// delayed records a slow execution without a group. The penalties of several do not add up, because a stall delays
// all connections. A text that is slow once in a hundred times keeps its high suspicion, and so stays out of groups.
func (t text) delayed() {
	t.change(func(r record) record {
		if r.suspicion >= highSuspicion {
			r.penalty = max(r.penalty, penaltyForHarm)
		}
		return record{max(r.penalty, penaltyAtFirst), r.suspicion}
	})
}

func (t text) change(f func(record) record) {
	for {
		entry, old, r := t.find()
		if next := t.tag | f(r).pack(); next == old || entry.CompareAndSwap(old, next) {
			return
		}
	}
}
