package topology

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/lag"
	"github.com/heliosdb/helios/wal"
)

// sampleEvery is the shortest time between two positions taken from writes.
const sampleEvery = 5 * time.Millisecond

// positions is a history of the primary's WAL positions. It is safe for concurrent use, and its
// zero value is ready.
type positions struct {
	next    atomic.Int64 // Unix time in ns until which the method sample does nothing
	mu      sync.Mutex
	history lag.History // guarded by mu; what replicas can have
	commits lag.History // guarded by mu; also covers commits that were not flushed
}

// sample is like add, but never waits. It drops the position if the last one is recent, or if the
// lock is taken.
func (p *positions) sample(at time.Time, lsn, inserted wal.LSN) {
	if lsn == 0 || at.UnixNano() < p.next.Load() || !p.mu.TryLock() {
		return
	}
	defer p.mu.Unlock()
	p.addLocked(at, lsn)
	p.commits.Add(at, max(lsn, inserted))
}

// addCommits records that lsn covers all commits before the time at. It may replace a higher position.
func (p *positions) addCommits(at time.Time, lsn wal.LSN) {
	if lsn == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.commits.Add(at, lsn)
}

// add records that the primary has reached lsn. The parameter at is the time when lsn was read, or
// earlier.
func (p *positions) add(at time.Time, lsn wal.LSN) {
	if lsn == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.addLocked(at, lsn)
}

func (p *positions) addLocked(at time.Time, lsn wal.LSN) {
	p.history.Add(at, lsn)
	p.next.Store(at.Add(sampleEvery).UnixNano())
}

// forget removes all positions.
func (p *positions) forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.history, p.commits = lag.History{}, lag.History{}
	p.next.Store(0)
}

// at returns the lowest known position that includes everything acknowledged before t, and false if
// there is none; see lag.History.At.
func (p *positions) at(t time.Time) (wal.LSN, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.commits.At(t)
}

// distance returns how far a replica is behind the primary, if it has replayed up to lsn. The first
// result is the age of its data, or -1 if that is not known. The second is the number of missing bytes.
func (p *positions) distance(lsn wal.LSN, now time.Time) (age time.Duration, behind uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	age = -1
	if d, ok := p.history.LagOf(lsn, now); ok {
		age = d
	}
	newest, _ := p.history.Newest()
	return age, lsn.Behind(newest)
}
