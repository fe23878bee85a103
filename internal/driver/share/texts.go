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
	penaltyAtFirst    = 4    // also after its group has exceeded the time limit, perhaps because of another text
	penaltyForDelay   = 10   // a slow execution, which may be due to a busy machine
	penaltyForFailure = 50   // an error in a group
	penaltyForHarm    = 1000 // a large answer, or a read that was slow in a group and again alone
	maxPenalty        = 20_000
)

// readsSettings matches the texts that may show the lock_timeout of a group. They are never trusted.
var readsSettings = regexp.MustCompile(`(?i)lock_timeout|pg_(show_all_)?settings|current_setting"?\s*\(\s*[^'\s]`)

// texts remembers the penalties of recent texts. Each entry has the high bits of a hash, and the number in the low
// bits. A text that has no entry has penaltyAtFirst.
type texts [1024]textSet

type textSet [4]atomic.Uint64

const penaltyMask = 1<<16 - 1

// A text names the entry of an SQL text, which need not exist.
type text struct {
	set *textSet
	tag uint64 // never 0
}

var textSeed = maphash.MakeSeed()

// of returns the text for sql, without regard to its comments.
func (t *texts) of(sql string) text {
	hash := hashWithoutComments(sql)
	return text{&t[hash%uint64(len(t))], hash&^penaltyMask | 1<<63}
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
func (t text) find() (entry *atomic.Uint64, value uint64, penalty int) {
	for i := range t.set {
		if value = t.set[i].Load(); value&^penaltyMask == t.tag {
			return &t.set[i], value, int(value & penaltyMask)
		} else if value == 0 {
			return &t.set[i], 0, penaltyAtFirst // entries are filled in order, and never emptied
		}
	}
	entry = &t.set[rand.IntN(len(t.set))]
	return entry, entry.Load(), penaltyAtFirst
}

// trusted reports whether the text may join a group.
func (t text) trusted() bool {
	_, _, penalty := t.find()
	return penalty == 0
}

// addPenalty adds n, which may be negative, to the penalty of the text.
func (t text) addPenalty(n int) {
	t.change(func(penalty int) int { return min(max(penalty+n, 0), maxPenalty) })
}

// doubt gives the text at least the penalty of a new one.
func (t text) doubt() { t.change(func(penalty int) int { return max(penalty, penaltyAtFirst) }) }

// delayed records a slow execution without a group. If the text still has a penalty for harm, it gets all of that again.
// Otherwise a text that is slow once in a hundred times would be trusted, and delay a group, again and again.
func (t text) delayed() {
	t.change(func(penalty int) int {
		if penalty > penaltyForHarm/2 {
			return max(penalty, penaltyForHarm)
		}
		return penalty + penaltyForDelay
	})
}

func (t text) change(f func(penalty int) int) {
	for {
		entry, old, penalty := t.find()
		if next := t.tag | uint64(f(penalty)); next == old || entry.CompareAndSwap(old, next) {
			return
		}
	}
}
