package snapshot

import (
	"sync"
	"sync/atomic"

	"github.com/heliosdb/helios/wal"
)

// A Primary is the newest known snapshot of the primary. It comes with answers to probes
// and writes. If it already includes what a session has read, the session need not ask the
// primary.
type Primary struct {
	requested atomic.Bool // whether writes ask for the snapshot: a session has read on a replica since the last probe

	mu       sync.Mutex
	timeline wal.Timeline // guarded by mu; 0 if there is no snapshot
	text     []byte       // guarded by mu; as returned by pg_current_snapshot
}

// Probed records the snapshot of a probe.
func (p *Primary) Probed(timeline wal.Timeline, text []byte) {
	p.Update(timeline, text)
	p.requested.Store(false)
}

// Request makes writes ask for the snapshot until the next probe.
func (p *Primary) Request() {
	if !p.requested.Load() {
		p.requested.Store(true)
	}
}

// Requested reports whether writes are to ask for the snapshot.
func (p *Primary) Requested() bool { return p.requested.Load() }

// Update records a snapshot if it is newer. Many writes call it at the same time. So it does not
// wait for the lock: if the lock is taken, it ignores the snapshot.
func (p *Primary) Update(timeline wal.Timeline, text []byte) {
	if len(text) == 0 || !p.mu.TryLock() {
		return
	}
	defer p.mu.Unlock()
	if timeline > p.timeline || (timeline == p.timeline && xmaxOf(text) >= xmaxOf(p.text)) {
		p.timeline, p.text = timeline, append(p.text[:0], text...)
	}
}

func xmaxOf(snapshot []byte) uint64 {
	_, rest := cutNumber(snapshot)
	xmax, _ := cutNumber(rest)
	return xmax
}

// Forget drops the snapshot. It is called for every new connection, because a crash ends all
// connections, and the server may reuse transaction IDs after it.
func (p *Primary) Forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timeline = 0
}

// Includes reports whether the primary certainly shows everything in l.
func (p *Primary) Includes(l *Replica) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.timeline == l.Timeline && len(l.HiddenBy(p.text)) == 0
}
