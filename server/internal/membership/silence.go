package membership

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"time"
)

const (
	// probeBudget is the time limit of one question to a member's old address. It is below peer.CallBudget, because
	// the answer to a greeting waits for it.
	probeBudget = 1500 * time.Millisecond
	// silentFor is how long that address must be silent before another one replaces it. A busy machine misses some probes.
	silentFor = 5 * time.Second
	// silenceKept is how long a silence lasts without a probe. It is longer than a round of greetings in a large cluster.
	silenceKept = time.Minute
)

// silences finds out whether members have left their addresses. The zero value is ready, and safe for concurrent use.
type silences struct {
	mu sync.Mutex
	of map[string]silence // by address
}

// A silence is a series of probes without an answer.
type silence struct{ first, last time.Time }

// note records the result of a probe of addr that began at a time. It reports whether the result is final: an answer, a
// closed port, or a silence of silentFor.
func (s *silences) note(addr string, began time.Time, err error) (final bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil || errors.Is(err, syscall.ECONNREFUSED) {
		delete(s.of, addr)
		return true
	}
	known := s.of[addr]
	if began.Sub(known.last) > silenceKept {
		known.first = began
	}
	known.last = time.Now()
	if s.of == nil {
		s.of = map[string]silence{}
	}
	s.of[addr] = known
	return known.last.Sub(known.first) >= silentFor
}

// askOldAddress asks which companion runs at an address that a member seems to have left. The result final is false while
// the lack of an answer proves nothing: the caller must ask again.
func (k *Keeper) askOldAddress(ctx context.Context, addr string) (there Answer, final bool) {
	began := time.Now()
	asking, cancel := context.WithTimeout(ctx, probeBudget)
	defer cancel()
	there = k.Ask(asking, addr, Hello{})
	err := there.Err
	if there.IsOlder() {
		err = nil
	}
	return there, ctx.Err() == nil && k.silences.note(addr, began, err)
}
