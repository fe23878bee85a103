package share

import (
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/speed"
)

// A line has the groups of one node. New reads join the open group. A group is admitted when its leader may
// ask for a connection, and stays open until it has one or is full.
type line struct {
	sharer *Sharer
	node   *nodes.Node
	procs  int

	mu       sync.Mutex
	open     *group     // guarded by mu; nil if there is none
	admitted int        // guarded by mu; number of admitted groups that have not ended
	pace     speed.Pace // guarded by mu
	stalled  bool       // guarded by mu; whether the node has answered nothing since the last incident
	resumed  time.Time  // guarded by mu; the first answer after that incident
}

// join adds r to the open group. If there is none, it returns a new one, which the caller must lead.
func (l *line) join(r *Read) *group {
	l.mu.Lock()
	defer l.mu.Unlock()
	if g := l.open; g != nil {
		g.reads = append(g.reads, r)
		if len(g.reads) >= l.pace.Width() {
			l.open = nil
			l.admitLocked(g)
		}
		return nil
	}
	g := newGroup(l, r)
	l.open = g
	if l.hasLaneLocked() {
		l.admitLocked(g)
	}
	return g
}

// hasLaneLocked reports whether a group that is not full may be admitted. Waiting for a lane takes at most
// one round trip. So groups wait only if the reads would wait as long for connections of their own.
func (l *line) hasLaneLocked() bool {
	return l.admitted < l.pace.Lanes(l.procs) || l.node.Running() < 2*l.sharer.conns
}

// admitLocked wakes the leader of g.
func (l *line) admitLocked(g *group) {
	if !g.admitted {
		g.admitted = true
		l.admitted++
		g.turn <- struct{}{}
	}
}

// close lets no further read join g. It returns the time limit for each of its round trips.
func (l *line) close(g *group) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open == g {
		l.open = nil
	}
	return l.pace.Limit()
}

// end frees the lane of g, which must be closed, and records its time.
func (l *line) end(g *group) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if g.admitted {
		l.admitted--
	}
	if g.timed {
		l.pace.SawGroup(g.took, len(g.sent))
	}
	if g.outcome == Answered {
		l.resumeLocked()
	}
	if l.open != nil && l.hasLaneLocked() {
		l.admitLocked(l.open)
	}
}

// late records that a group which was sent at begun has exceeded its time limit, and reports whether that is a new
// incident. An incident includes all groups that are sent before the node answers again.
func (l *line) late(begun time.Time) (incident bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stalled || begun.Before(l.resumed) {
		return false
	}
	l.stalled = true
	return true
}

// resumeLocked records an answer of the node.
func (l *line) resumeLocked() {
	if l.stalled {
		l.stalled, l.resumed = false, time.Now()
	}
}

// judge records the time of a read without a group.
func (l *line) judge(took time.Duration) (fast, slow bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.resumeLocked()
	return l.pace.SawAlone(took)
}
