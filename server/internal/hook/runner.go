package hook

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/topology"
)

// lookInterval is the time between two looks at the node. The end of a lease causes no event.
const lookInterval = 50 * time.Millisecond

// The reasons for which a call is ended early. They are no failures of the program.
var (
	errDeposed  = errors.New("the node is no longer the primary")
	errStopping = errors.New("the companion stops")
)

// A Runner calls a program for one node.
type Runner struct {
	program string
	limit   time.Duration
	log     *slog.Logger
	execute func(ctx context.Context, program string, f Facts) error

	problem atomic.Pointer[topology.Problem] // nil unless the last complete call has failed
}

// New returns a Runner for a program, each of whose calls may take the time limit.
func New(program string, limit time.Duration, log *slog.Logger) *Runner {
	return &Runner{program: program, limit: limit, log: log, execute: execute}
}

// Problems returns the failure of the last call, if there was one. It is safe for concurrent use, and
// r may be nil.
func (r *Runner) Problems() []topology.Problem {
	if r != nil {
		if p := r.problem.Load(); p != nil {
			return []topology.Problem{*p}
		}
	}
	return nil
}

// Run calls the program with the result of look, at once and after each change. When ctx ends, Run ends
// the current call, and calls the program once more with the role none. So it returns within the time
// limit of one call.
func (r *Runner) Run(ctx context.Context, look func() Facts) {
	var (
		last     Facts // of the last call
		done     bool  // true if that call has succeeded
		failures int
		retryAt  time.Time
	)
	pauses := wait.Backoff{First: time.Second, Longest: time.Minute}
	for ; ctx.Err() == nil; wait.For(ctx, wait.Next(lookInterval)) {
		now := look()
		if now != last {
			failures = 0
		} else if done || time.Now().Before(retryAt) {
			continue
		}
		err := r.callWhileTrue(ctx, now, look)
		last, done, retryAt = now, err == nil, time.Time{}
		if !done && !errors.Is(err, errDeposed) {
			retryAt = time.Now().Add(pauses.After(failures))
			failures++
		}
	}
	final := look()
	final.Role = None
	if final != last || !done {
		r.call(context.WithoutCancel(ctx), final) //nolint:errcheck // call has logged it
	}
}

// callWhileTrue makes one call. It ends the call if ctx ends, or if the node loses the role primary:
// the next call must then release what the primary holds, without delay.
func (r *Runner) callWhileTrue(ctx context.Context, f Facts, look func() Facts) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	calling, end := context.WithCancelCause(context.WithoutCancel(ctx))
	defer end(nil)
	defer context.AfterFunc(ctx, func() { end(errStopping) })()
	if f.Role == Primary {
		watching.Go(func() {
			for wait.For(calling, lookInterval) == nil {
				if look().Role != Primary {
					end(errDeposed)
				}
			}
		})
	}
	return r.call(calling, f)
}

// call runs the program once, and records the result.
func (r *Runner) call(ctx context.Context, f Facts) error {
	ctx, cancel := context.WithTimeoutCause(ctx, r.limit, fmt.Errorf("not done within hook_timeout (%v)", r.limit))
	defer cancel()
	began := time.Now()
	err := r.execute(ctx, r.program, f)
	log := r.log.With("role", f.Role, "primary", f.Primary, "took", time.Since(began).Round(time.Millisecond))
	switch {
	case err == nil:
		r.problem.Store(nil)
		log.InfoContext(ctx, "ran the hook")
	case errors.Is(err, errDeposed), errors.Is(err, errStopping):
		log.InfoContext(ctx, "ended the hook early", "reason", err)
	default:
		r.problem.Store(&topology.Problem{
			Code: "hook_failed", What: fmt.Sprintf("the hook has failed for the role %s: %s", f.Role, public(err)),
			Fix: "correct the program in on_role_change, which is one path without arguments; the companion calls it again",
		})
		log.WarnContext(ctx, "the hook has failed", "program", r.program, "error", err)
	}
	return err
}
