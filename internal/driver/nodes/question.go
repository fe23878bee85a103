package nodes

import (
	"context"
	"runtime"
	"sync"
)

// A SharedQuestion asks a node once for all callers that are waiting, as a group commit flushes once for
// all transactions. A caller never gets the answer to a question that was begun before its call.
type SharedQuestion[A any] struct {
	Ask func(context.Context) (A, error) // its context ends after probe_timeout

	mu      sync.Mutex
	next    *sharedAnswer[A] // guarded by mu; for callers whose question is not begun yet; nil if there are none
	running bool             // guarded by mu; whether serve is running
}

// A sharedAnswer is the result of one question.
type sharedAnswer[A any] struct {
	ready   chan struct{} // closed when value and err are set
	callers int           // guarded by SharedQuestion.mu until the question is begun
	value   A
	err     error
}

// Answer waits for the answer to the next question.
func (s *SharedQuestion[A]) Answer(ctx context.Context, set *Set) (A, error) {
	value, _, err := s.AnswerTogether(ctx, set)
	return value, err
}

// AnswerTogether is like Answer. It also returns how many callers have shared the question.
func (s *SharedQuestion[A]) AnswerTogether(ctx context.Context, set *Set) (none A, callers int, err error) {
	a, start := s.join()
	if start && !set.Go(func() { s.serve(set) }) {
		s.serve(set) // the cluster is closed, so all questions fail at once
	}
	select {
	case <-a.ready:
		return a.value, a.callers, a.err
	case <-ctx.Done():
		return none, 0, context.Cause(ctx)
	}
}

// join returns the next answer, and whether the caller must start serve.
func (s *SharedQuestion[A]) join() (a *sharedAnswer[A], start bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = &sharedAnswer[A]{ready: make(chan struct{})}
	}
	s.next.callers++
	start, s.running = !s.running, true
	return s.next, start
}

// serve asks one question after the other, as long as callers wait.
func (s *SharedQuestion[A]) serve(set *Set) {
	for {
		runtime.Gosched() // lets callers that are ready to run join this question
		s.mu.Lock()
		a := s.next
		s.next, s.running = nil, a != nil
		s.mu.Unlock()
		if a == nil {
			return
		}
		ctx, cancel := set.ProbeContext()
		a.value, a.err = s.Ask(ctx)
		cancel()
		close(a.ready)
	}
}
