package pool

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
	"unsafe"
)

// States of a slot, in the low bits of its word. Only the holder of a slot changes its state. The
// exception is the change from idle to busy, which any goroutine may try.
const (
	empty    uint64 = iota // no connection
	dialing                // a goroutine of the pool is making a connection
	idle                   // available
	busy                   // lent, or being closed
	cleaning               // a goroutine of the pool is resetting the connection

	stateMask uint64 = 7
	oneUse    uint64 = 8 // the higher bits count how often the slot was taken
)

// A slot holds one connection. It has cache lines of its own, so that sessions on different
// connections do not slow each other down.
type slot struct {
	slotFields
	_ [128 - unsafe.Sizeof(slotFields{})%128]byte
}

type slotFields struct {
	word    atomic.Uint64        // state and number of uses
	conn    atomic.Pointer[Conn] // nil while empty or dialing
	retired atomic.Bool          // the connection must be closed when it is released

	stop     context.CancelCauseFunc // guarded by Pool.mu; cancels the current connection attempt or reset; nil if there is none
	expires  time.Time               // guarded by Pool.mu; when the connection is too old; zero for never
	old      bool                    // guarded by Pool.mu; whether a sweep has retired the connection because of its age
	seenWord uint64                  // guarded by Pool.mu; word at seenAt
	seenAt   time.Time               // guarded by Pool.mu; when a sweep last saw the slot in use or changed
}

// take changes an idle slot to busy. It returns false if the slot is not idle.
func (s *slot) take() bool {
	old := s.word.Load()
	return old&stateMask == idle && s.word.CompareAndSwap(old, old+oneUse+(busy-idle))
}

// change changes the slot's state. It panics if the slot is not in the expected state, because two
// sessions could then share a connection.
func (s *slot) change(from, to uint64) {
	old := s.word.Load()
	if old&stateMask != from || !s.word.CompareAndSwap(old, old-from+to) {
		panic(fmt.Sprintf("pool: connection released by a goroutine that does not hold it: slot in state %d, want %d", old&stateMask, from))
	}
}

// state returns the slot's current state.
func (s *slot) state() uint64 { return s.word.Load() & stateMask }

// slots returns the slots that exist.
func (p *Pool) slots() []*slot { return *p.made.Load() }

// slotOf returns the slot of a lent connection.
func (p *Pool) slotOf(c *Conn) *slot {
	s := p.slots()[c.slot]
	if s.conn.Load() != c {
		panic("pool: connection released twice")
	}
	return s
}

// takeIdle takes the slot of the hint, or else the first idle one. So the first slots are used
// most, and the last ones become idle when there is less load. While sessions are waiting, it takes
// only the slot of the hint: other idle connections are for the waiting sessions.
func (p *Pool) takeIdle(hint *Hint) *Conn {
	if hint != nil && hint.slot > 0 && int(hint.slot) <= len(p.slots()) {
		if s := p.slots()[hint.slot-1]; s.take() {
			return s.conn.Load()
		}
	}
	if p.waiting.Load() > 0 {
		return nil
	}
	return p.scan()
}

// scan takes the first idle slot and returns its connection; nil if there is none.
func (p *Pool) scan() *Conn {
	for _, s := range p.slots() {
		if s.take() {
			return s.conn.Load()
		}
	}
	return nil
}

// idleConns returns the number of idle connections.
func (p *Pool) idleConns() (n int) {
	for _, s := range p.slots() {
		if s.state() == idle {
			n++
		}
	}
	return n
}

// reserveLocked takes the first empty slot for a new connection. The caller must know that
// MaxConns permits one.
func (p *Pool) reserveLocked() int {
	all := p.slots()
	i := slices.IndexFunc(all, func(s *slot) bool { return s.state() == empty })
	if i < 0 {
		i, all = len(all), append(all, new(slot)) // readers of the old slice do not see the new element
		p.made.Store(&all)
	}
	all[i].change(empty, dialing)
	p.taken++
	return i
}
