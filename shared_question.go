package helios

import (
	"context"
	"runtime"
	"sync"

	"github.com/heliosdb/helios/pool"
)

// A sharedQuestion asks a node once for all callers that are waiting, as a group commit flushes once for
// all transactions. A caller never gets the answer to a question that was begun before its call.
type sharedQuestion[A any] struct {
	ask func(context.Context) (A, error) // its context ends after probe_timeout

	mu      sync.Mutex
	next    *sharedAnswer[A] // guarded by mu; for callers whose question is not begun yet; nil if there are none
	running bool             // guarded by mu; whether serve is running
}

// A sharedAnswer is the result of one question.
type sharedAnswer[A any] struct {
	ready chan struct{} // closed when value and err are set
	value A
	err   error
}

// answer waits for the answer to the next question.
func (s *sharedQuestion[A]) answer(ctx context.Context, c *Cluster) (none A, err error) {
	a, start := s.join()
	if start && !c.inBackground(func() { s.serve(c) }) {
		s.serve(c) // the cluster is closed, so all questions fail at once
	}
	select {
	case <-a.ready:
		return a.value, a.err
	case <-ctx.Done():
		return none, context.Cause(ctx)
	}
}

// join returns the next answer, and whether the caller must start serve.
func (s *sharedQuestion[A]) join() (a *sharedAnswer[A], start bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = &sharedAnswer[A]{ready: make(chan struct{})}
	}
	start, s.running = !s.running, true
	return s.next, start
}

// serve asks one question after the other, as long as callers wait.
func (s *sharedQuestion[A]) serve(c *Cluster) {
	for {
		runtime.Gosched() // lets callers that are ready to run join this question
		s.mu.Lock()
		a := s.next
		s.next, s.running = nil, a != nil
		s.mu.Unlock()
		if a == nil {
			return
		}
		ctx, cancel := context.WithTimeout(c.ended, c.config.ProbeTimeout)
		a.value, a.err = s.ask(ctx)
		cancel()
		close(a.ready)
	}
}

// exchange sends the call of conn and reads all answers. An error of the server is returned unwrapped.
func exchange(ctx context.Context, conn *pool.Conn) error {
	if err := conn.Send(ctx); err != nil {
		return err
	}
	if err := conn.Drain(ctx); err != nil {
		return err
	}
	if refused := conn.Result().Err; refused != nil {
		return refused
	}
	return nil
}
