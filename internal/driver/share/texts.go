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

// A text owes a number of fast and small executions without a group. It is trusted when it owes none.
const (
	owedAtFirst    = 4    // also after its group has exceeded the time limit, perhaps because of another text
	owedForDelay   = 10   // a slow execution, which may be due to a busy machine
	owedForFailure = 50   // an error in a group
	owedForHarm    = 1000 // a large answer, or a read that was slow in a group and again alone
	mostOwed       = 20_000
)

// readsSettings matches the texts that may show the lock_timeout of a group. They are never trusted.
var readsSettings = regexp.MustCompile(`(?i)lock_timeout|pg_(show_all_)?settings|current_setting"?\s*\(\s*[^'\s]`)

// texts remembers what recent texts owe. Each entry has the high bits of a hash, and the number in the low
// bits. A text that has no entry owes owedAtFirst.
type texts struct {
	sets [1024]textSet
}

type textSet [4]atomic.Uint64

const owedMask = 1<<16 - 1

// A text names the entry of an SQL text, which need not exist.
type text struct {
	set *textSet
	tag uint64 // never 0
}

var textSeed = maphash.MakeSeed()

// of returns the text for sql, without regard to its comments.
func (t *texts) of(sql string) text {
	hash := hashWithoutComments(sql)
	return text{&t.sets[hash%uint64(len(t.sets))], hash&^owedMask | 1<<63}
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
func (t text) find() (entry *atomic.Uint64, value uint64, owed int) {
	for i := range t.set {
		if value = t.set[i].Load(); value&^owedMask == t.tag {
			return &t.set[i], value, int(value & owedMask)
		} else if value == 0 {
			return &t.set[i], 0, owedAtFirst // entries are filled in order, and never emptied
		}
	}
	entry = &t.set[rand.IntN(len(t.set))]
	return entry, entry.Load(), owedAtFirst
}

// trusted reports whether the text may join a group.
func (t text) trusted() bool {
	_, _, owed := t.find()
	return owed == 0
}

// owe adds n, which may be negative, to what the text owes.
func (t text) owe(n int) { t.change(func(owed int) int { return min(max(owed+n, 0), mostOwed) }) }

// doubt makes the text owe at least as much as a new one.
func (t text) doubt() { t.change(func(owed int) int { return max(owed, owedAtFirst) }) }

// delayed records a slow execution without a group. If the text still owes for harm, it owes all of that again.
// Otherwise a text that is slow once in a hundred times would be trusted, and delay a group, again and again.
func (t text) delayed() {
	t.change(func(owed int) int {
		if owed > owedForHarm/2 {
			return max(owed, owedForHarm)
		}
		return owed + owedForDelay
	})
}

func (t text) change(f func(owed int) int) {
	for {
		entry, old, owed := t.find()
		if next := t.tag | uint64(f(owed)); next == old || entry.CompareAndSwap(old, next) {
			return
		}
	}
}
