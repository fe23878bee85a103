package harness

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// AwaitLimit is longer than any successful wait, also on a busy machine.
const AwaitLimit = 5 * time.Minute

// Await returns when ok returns true, and fails the test after AwaitLimit. The parameter what
// completes the sentence "still waiting for".
func Await(t testing.TB, what string, ok func() bool) {
	t.Helper()
	deadline := time.NewTimer(AwaitLimit)
	defer deadline.Stop()
	// Each check costs the servers work, so the pauses become longer.
	for pause := 2 * time.Millisecond; !ok(); pause = min(pause*5/4, 50*time.Millisecond) {
		select {
		case <-time.After(pause):
		case <-deadline.C:
			t.Fatalf("after %v still waiting for %s", AwaitLimit, what)
		}
	}
}

// Within returns a context that ends after a time limit.
func Within(t testing.TB, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeoutCause(pgtest.Context(t), limit, fmt.Errorf("not within %v", limit))
	t.Cleanup(cancel)
	return ctx
}

// Poll repeats a check until it succeeds. If ctx ends first, the error includes that of the check.
func Poll(ctx context.Context, every time.Duration, check func() error) error {
	for {
		err := check()
		if err == nil {
			return nil
		}
		select {
		case <-time.After(every):
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", context.Cause(ctx), err)
		}
	}
}
