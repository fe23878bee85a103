package nodes

import (
	"cmp"
	"context"
	"runtime"
	"sync"
	"time"
)

// A SharedQuery asks a node once for all callers that are waiting, as a group commit flushes once for
// all transactions. A caller never gets the answer to a query that was begun before its call.
type SharedQuery[A any] struct {
	Ask func(context.Context) (A, error) // its context ends after probe_timeout
	// Overlaps lets a query begin while earlier ones are under way, if the node is far away. Ask must then be safe for
	// concurrent use.
	Overlaps bool

	mu      sync.Mutex
	next    *Pending[A]   // guarded by mu; for callers whose query is not begun yet; nil if there are none
	running int           // guarded by mu; calls of serve
	asking  int           // guarded by mu; those of them that are in Ask
	trip    time.Duration // guarded by mu; the shortest recent call of Ask
}

// A Pending is the result of one query, which may not have arrived.
type Pending[A any] struct {
	ready   chan struct{} // closed when value and err are set
	callers int           // guarded by SharedQuery.mu until the query is begun
	value   A
	err     error
}

// Answer waits for the answer to the next query.
func (s *SharedQuery[A]) Answer(ctx context.Context, set *Set) (A, error) {
	value, _, err := s.Join(set).Await(ctx)
	return value, err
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

// With Overlaps, one more query may be under way for each tripPerLane that a round trip takes, up to mostLanes.
const (
	tripPerLane = 150 * time.Microsecond
	mostLanes   = 8
)

// Join returns the answer to the next query, which begins as soon as possible.
func (s *SharedQuery[A]) Join(set *Set) *Pending[A] {
	s.mu.Lock()
	if s.next == nil {
		s.next = &Pending[A]{ready: make(chan struct{})}
	}
	a, lanes := s.next, 1
	a.callers++
	if s.Overlaps {
		lanes = min(1+int(s.trip/tripPerLane), mostLanes)
	}
	start := s.running == s.asking && s.running < lanes
	if start {
		s.running++
	}
	s.mu.Unlock()
	if start && !set.Go(func() { s.serve(set) }) {
		s.serve(set) // the cluster is closed, so all queries fail at once
	}
	return a
}

// Trip returns the shortest time that a recent query has taken; 0 before the first.
func (s *SharedQuery[A]) Trip() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.trip
}

// serve asks one query after the other, as long as callers wait.
func (s *SharedQuery[A]) serve(set *Set) {
	for a := s.take(); a != nil; a = s.take() {
		begun := time.Now()
		ctx, cancel := set.ProbeContext()
		a.value, a.err = s.Ask(ctx)
		cancel()
		took := time.Since(begun)
		s.mu.Lock()
		if s.asking--; a.err == nil {
			s.trip = min(took, cmp.Or(s.trip+s.trip/256, took))
		}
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
