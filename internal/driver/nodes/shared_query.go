package nodes

import (
	"context"
	"runtime"
	"sync"
	"time"
)

// A SharedQuery asks a node once for all callers that are waiting, as a group commit flushes once for
// all transactions. A caller never gets the answer to a query that was begun before its call.
type SharedQuery[A any] struct {
	Ask func(context.Context, Flags) (A, error) // its context ends after probe_timeout
	// Overlaps lets a query begin while earlier ones are in flight, if the primary is far away. Ask must then be safe for
	// concurrent use.
	Overlaps bool

	mu      sync.Mutex
	next    *Pending[A] // guarded by mu; for callers whose query is not begun yet; nil if there are none
	running int         // guarded by mu; calls of serve
	asking  int         // guarded by mu; those of them that are in Ask
}

// Flags are bits that the owner of a SharedQuery defines. Ask gets those of all callers that share the query.
type Flags uint8

// A Pending is the result of one query, which may not have arrived.
type Pending[A any] struct {
	ready   chan struct{} // closed when value and err are set
	callers int           // guarded by SharedQuery.mu until the query is begun
	flags   Flags         // likewise
	value   A
	err     error
}

// Await waits for the answer. It also returns how many callers have shared the query.
func (a *Pending[A]) Await(ctx context.Context) (none A, callers int, err error) {
	select {
	case <-a.ready:
		return a.value, a.callers, a.err
	case <-ctx.Done():
		return none, 0, context.Cause(ctx)
	}
}

// With Overlaps, one more query may be in flight for each tripPerQuery that a round trip takes, up to maxInFlight.
const (
	tripPerQuery = 150 * time.Microsecond
	maxInFlight  = 8
)

// Join returns the answer to the next query, which begins as soon as possible.
func (s *SharedQuery[A]) Join(set *Set, flags Flags) *Pending[A] {
	s.mu.Lock()
	if s.next == nil {
		s.next = &Pending[A]{ready: make(chan struct{})}
	}
	a := s.next
	a.callers++
	a.flags |= flags
	limit := 1
	if s.Overlaps {
		limit = min(1+int(set.PrimaryTrip()/tripPerQuery), maxInFlight)
	}
	s.startAndUnlock(set, s.running < limit)
	return a
}

// Hurry begins the query of a, if it still waits for an earlier one. That one may hang. It needs Overlaps.
func (s *SharedQuery[A]) Hurry(set *Set, a *Pending[A]) {
	s.mu.Lock()
	s.startAndUnlock(set, s.next == a)
}

// startAndUnlock starts another call of serve if that is allowed, unless one is about to take the next query.
func (s *SharedQuery[A]) startAndUnlock(set *Set, allowed bool) {
	start := allowed && s.running == s.asking
	if start {
		s.running++
	}
	s.mu.Unlock()
	if !start {
		return
	}
	if started := set.Go(func() { s.serve(set) }); !started {
		s.serve(set) // the cluster is closed, so all queries fail at once
	}
}

// serve sends one query after the other, as long as callers wait.
func (s *SharedQuery[A]) serve(set *Set) {
	for a := s.take(); a != nil; a = s.take() {
		ctx, cancel := set.ProbeContext()
		a.value, a.err = s.Ask(ctx, a.flags)
		cancel()
		s.mu.Lock()
		s.asking--
		s.mu.Unlock()
		close(a.ready)
	}
}

// take returns the next query. If there is none, it returns nil, and serve must end.
func (s *SharedQuery[A]) take() *Pending[A] {
	runtime.Gosched() // lets callers that are ready to run join this query
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.next
	s.next = nil
	if a == nil {
		s.running--
	} else {
		s.asking++
	}
	return a
}
