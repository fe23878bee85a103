package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/wait"
)

// WaitState records how long one statement has waited for a suitable node. The zero value has not waited.
type WaitState struct {
	Deadline time.Time // end of the wait; if zero, the first wait sets it by failover_wait
	Stalls   int       // number of failures on other nodes than replicas; the pauses grow with it
	Last     error     // error of the last attempt; nil if there was none

	since    time.Time // when the statement first found no node; zero if it has always found one
	queuedAt time.Time // when it first waited for the queue of a pooler; zero if it never has
}

// retryPauses are the pauses before the next attempt. Polling is needed because some changes cause no
// new view, for example when a replica catches up or a node accepts connections again.
var retryPauses = wait.Backoff{First: 5 * time.Millisecond, Longest: 160 * time.Millisecond}

// Wait pauses before the next attempt, at most until changed is closed. When failover_wait has passed,
// it returns the error in the parameter why. That time begins anew while the statement waits for the queue of a pooler.
func (s *Set) Wait(ctx context.Context, t *WaitState, changed <-chan struct{}, why error) error {
	now := time.Now()
	s.Routes().need()
	s.sleeper.wake()
	if t.Deadline.IsZero() {
		t.Deadline = now.Add(s.cfg.FailoverWait)
		s.waits.Add(1)
		s.ProbeAll() // a probe may find a suitable node now
	}
	if s.Routes().AwaitsQueue(why) {
		t.queuedAt = cmp.Or(t.queuedAt, now)
		if now.Sub(t.queuedAt) < queueLimit {
			t.Deadline = now.Add(retryPauses.Longest + s.cfg.FailoverWait)
			return s.Pause(ctx, retryPauses.Longest, changed, why)
		}
	}
	if !now.Before(t.Deadline) {
		if t.Last != nil && !errors.Is(why, t.Last) {
			return fmt.Errorf("%w (last attempt: %w)", why, t.Last)
		}
		return why
	}
	return s.Pause(ctx, min(retryPauses.After(t.Stalls), t.Deadline.Sub(now)), changed, why)
}

// Pause waits for d, or until changed is closed, which may be nil. It returns an error if the set is
// closed, and one that wraps why if ctx ends.
func (s *Set) Pause(ctx context.Context, d time.Duration, changed <-chan struct{}, why error) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-changed:
	case <-timer.C:
	case <-ctx.Done():
		return fault.Interrupted(ctx, why)
	case <-s.ended.Done():
		return fault.Unsent("", fault.ErrClosed)
	}
	return nil
}

// IsKnown reports whether statements may use r. After the start and after a sleep they wait for the first answer
// of every node, because any node may be the newer primary. The limit depends on probe_timeout, not on failover_wait.
func (s *Set) IsKnown(r *Routes) bool { return r.View.Settled || s.waitedForProbes(r) }

// waitedForProbes reports whether the time for the first probes is over. The time that the first calls of
// Config.BeforeConnect take does not count.
func (s *Set) waitedForProbes(r *Routes) bool {
	knownBy := s.firstProbesEnd()
	last, running := s.firstConfigs(r)
	return !running && !time.Now().Before(knownBy) && (last == 0 || s.Elapsed()-last >= int64(2*s.cfg.ProbeTimeout))
}

// firstProbesEnd returns the end of the time for the first probes after the start or a sleep. It ends a sleep.
func (s *Set) firstProbesEnd() time.Time {
	if woke := s.sleeper.wake(); !woke.IsZero() {
		return woke.Add(2 * s.cfg.ProbeTimeout)
	}
	return s.knownBy
}

// firstConfigs returns the value of Elapsed when the last of the prober's first calls of Config.BeforeConnect
// has returned, or 0, and whether one is still running. Only the nodes of the DSN count.
func (s *Set) firstConfigs(r *Routes) (last int64, running bool) {
	if s.cfg.BeforeConnect == nil || s.knownBy.IsZero() {
		return 0, false
	}
	for _, n := range r.byName {
		if n.ordinal < len(s.cfg.Addresses) {
			at := n.firstConfigAt.Load()
			last, running = max(last, at), running || (at == 0 && time.Since(s.knownBy) < n.DialLimit())
		}
	}
	return last, running
}

// AwaitKnown waits for newer routes than r, or for a time after which IsKnown may return true.
func (s *Set) AwaitKnown(ctx context.Context, r *Routes) error {
	why := "not every node has answered yet"
	if _, running := s.firstConfigs(r); running {
		why = "the function of WithBeforeConnect has not returned yet"
	}
	pause := time.Until(s.firstProbesEnd())
	if pause <= 0 {
		pause = retryPauses.Longest
	}
	return s.Pause(ctx, pause, r.Replaced, fault.Unsent("", fmt.Errorf("%w: %s", fault.ErrNoPrimary, why)))
}

// KnownRoutes is like Routes, but waits for the first answers of the nodes, until ctx ends.
func (s *Set) KnownRoutes(ctx context.Context) *Routes {
	r := s.Routes()
	for !s.IsKnown(r) && s.AwaitKnown(ctx, r) == nil {
		r = s.Routes()
	}
	return r
}

// Asleep reports whether the probes have stopped because the program is idle.
func (s *Set) Asleep() bool {
	if s.sleeper == nil {
		return false
	}
	s.sleeper.mu.Lock()
	defer s.sleeper.mu.Unlock()
	return s.sleeper.asleep
}

// Sleeps returns how often the probes have stopped. It changes before the routes do.
func (s *Set) Sleeps() uint64 {
	if s.sleeper == nil {
		return 0
	}
	return s.sleeper.sleeps.Load()
}

// Awake starts the probes after a sleep, and waits for them until ctx ends.
func (s *Set) Awake(ctx context.Context) {
	if s.Sleeps() > 0 {
		s.KnownRoutes(ctx)
	}
}
