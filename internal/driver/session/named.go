package session

import (
	"hash/maphash"
	"maps"
	"sync"
	"sync/atomic"
	"time"
)

// A Table has the sessions with an ID (WithSessionID). A session is dropped after one to
// two timeouts without use. The table stores no time for each session, but has two maps. Each use
// puts the session into the young map. After each timeout, the old map is dropped and the young
// map takes its place. A timer does this if Get is not called.
type Table struct {
	seed    maphash.Seed
	timeout time.Duration
	shards  [64]shard

	armed  atomic.Bool // whether the timer is running; true while there are sessions, until Close
	mu     sync.Mutex
	timer  *time.Timer // guarded by mu; calls sweep; nil before the first session
	closed bool        // guarded by mu
}

// A shard is a part of the table with its own lock.
type shard struct {
	mu      sync.Mutex
	young   map[string]*State // guarded by mu
	old     map[string]*State // guarded by mu
	rotated time.Time         // guarded by mu; when young was created
}

// NewTable returns an empty table.
func NewTable(timeout time.Duration) *Table {
	return &Table{seed: maphash.MakeSeed(), timeout: timeout}
}

// Get returns the session with this ID. It makes a new one if there is none.
func (n *Table) Get(id string, now time.Time) *State {
	session := n.shardOf(id).get(id, now, n.timeout)
	if !n.armed.Load() {
		n.arm()
	}
	return session
}

func (s *shard) get(id string, now time.Time, timeout time.Duration) *State {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rotateLocked(now, timeout)
	session := s.young[id]
	if session == nil {
		if session = s.old[id]; session == nil {
			session = new(State)
		}
		s.young[id] = session
	}
	return session
}

// Inherit gives a new table the sessions of another one.
func (n *Table) Inherit(from *Table, now time.Time) {
	for i := range from.shards {
		for id, session := range from.shards[i].all(now, from.timeout) {
			s := n.shardOf(id)
			s.mu.Lock()
			s.rotateLocked(now, n.timeout)
			s.young[id] = session
			s.mu.Unlock()
			n.arm()
		}
	}
}

// all returns the sessions that have not expired.
func (s *shard) all(now time.Time, timeout time.Duration) map[string]*State {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rotateLocked(now, timeout)
	all := maps.Clone(s.young)
	maps.Copy(all, s.old)
	return all
}

func (n *Table) shardOf(id string) *shard {
	return &n.shards[maphash.String(n.seed, id)%uint64(len(n.shards))]
}

// rotateLocked drops the sessions that have not been used for a timeout.
func (s *shard) rotateLocked(now time.Time, timeout time.Duration) {
	switch age := now.Sub(s.rotated); {
	case s.young == nil || age >= 2*timeout:
		s.young, s.old, s.rotated = map[string]*State{}, nil, now
	case age >= timeout:
		s.young, s.old, s.rotated = map[string]*State{}, s.young, now
	}
}

// arm starts the timer, unless it is running.
func (n *Table) arm() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.armLocked()
}

func (n *Table) armLocked() {
	if !n.closed && !n.armed.Load() {
		n.armed.Store(true)
		n.timer = time.AfterFunc(n.timeout, n.sweep)
	}
}

// sweep drops the expired sessions. If others remain, it starts the timer again.
func (n *Table) sweep() {
	n.mu.Lock()
	defer n.mu.Unlock()
	// Clear armed before reading the shards. If Get then adds a session to a shard that was already
	// read, Get starts the timer.
	n.armed.Store(false)
	now, remain := time.Now(), false
	for i := range n.shards {
		remain = n.shards[i].sweep(now, n.timeout) || remain
	}
	if remain {
		n.armLocked()
	}
}

// sweep drops the expired sessions and reports whether others remain.
func (s *shard) sweep(now time.Time, timeout time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.young != nil {
		s.rotateLocked(now, timeout)
	}
	if len(s.young)+len(s.old) > 0 {
		return true
	}
	s.young, s.old = nil, nil
	return false
}

// Close stops the timer, and waits for a sweep that is under way. The sessions can still be used.
func (n *Table) Close() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closed = true
	if n.timer != nil {
		n.timer.Stop()
	}
}

// Len returns the number of sessions.
func (n *Table) Len() int {
	total := 0
	for i := range n.shards {
		s := &n.shards[i]
		s.mu.Lock()
		total += len(s.young)
		for id := range s.old {
			if s.young[id] == nil {
				total++
			}
		}
		s.mu.Unlock()
	}
	return total
}
