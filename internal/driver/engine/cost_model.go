package engine

import (
	"hash/maphash"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/router"
)

// A costModel learns what pays for global reads. Only speed depends on it, so concurrent calls may lose each other's updates. The
// zero value expects that replicas are in time, and that reads are cheap.
type costModel struct {
	misses  atomic.Int32 // moving average of the doubtful reads whose replica lacked a commit, in parts of allMissed
	triedAt atomic.Int64 // when such a read was last sent in spite of that

	reads atomic.Int32 // global reads that have no answer yet

	slow [1024]atomic.Int32 // by the hash of a statement: its slow executions in a row
}

const (
	allMissed = 1 << 10
	// A miss costs a second round trip. With more than mostMisses, only one read in tryEvery is sent to a doubtful replica.
	mostMisses = allMissed / 3
	tryEvery   = 100 * time.Millisecond

	// A read is expensive if it has taken expensiveFrom beyond the round trip, slowInARow times.
	expensiveFrom = time.Millisecond
	slowInARow    = 8
)

// guessesPay reports whether a read should be sent to a replica that is not known to have enough. now is nodes.Set.Elapsed.
func (m *costModel) guessesPay(now int64) bool {
	last := m.triedAt.Load()
	return m.misses.Load() <= mostMisses || last == 0 || now-last >= int64(tryEvery)
}

// noteGuess notes such a read.
func (m *costModel) noteGuess(now int64) {
	if m.misses.Load() > mostMisses {
		m.triedAt.Store(now)
	}
}

// noteGuessResult notes whether its replica has lacked a commit. After a success, the next one may follow at once.
func (m *costModel) noteGuessResult(missed bool) {
	const weight = 16
	switch misses := m.misses.Load(); {
	case missed:
		m.misses.Store(misses + (allMissed-misses)/weight)
	case misses >= weight:
		m.misses.Store(misses - misses/weight)
		m.triedAt.Store(0)
	}
}

var textSeed = maphash.MakeSeed()

func (m *costModel) slowOf(stmt *router.Statement) *atomic.Int32 {
	return &m.slow[maphash.Comparable(textSeed, stmt)%uint64(len(m.slow))]
}

// isExpensive reports whether stmt would take much of the primary's time.
func (m *costModel) isExpensive(stmt *router.Statement) bool {
	return m.slowOf(stmt).Load() >= slowInARow
}

// took notes the time of an execution of stmt on a node whose round trip takes at most trip.
func (m *costModel) took(stmt *router.Statement, d, trip time.Duration) {
	switch slow := m.slowOf(stmt); {
	case d-trip < expensiveFrom:
		if slow.Load() != 0 {
			slow.Store(0)
		}
	case slow.Load() < slowInARow:
		slow.Add(1)
	}
}
