package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/wait"
)

const (
	// stallInterval is the time from the start of one stall to that of the next.
	stallInterval = 4 * time.Second
	// longestStall is the limit of --stall.
	longestStall = time.Second
)

// startStalls stops the servers of a local cluster again and again, each time for length. The function end
// returns when they run, and no further stall follows.
func (a *benchTarget) startStalls(ctx context.Context, length time.Duration) (end func() error) {
	if length == 0 {
		return func() error { return nil }
	}
	a.server += fmt.Sprintf(", stopped for %v every %v", length, stallInterval)
	var stalls sync.WaitGroup
	var failure error
	ctx, stop := context.WithCancel(ctx)
	stalls.Go(func() {
		wait.Every(ctx, stallInterval, func() { failure = errors.Join(failure, a.stall(ctx, length)) })
	})
	return func() error {
		stop()
		stalls.Wait()
		return failure
	}
}

// stall stops all processes of the local servers for length, or until ctx ends.
func (a *benchTarget) stall(ctx context.Context, length time.Duration) (err error) {
	for _, n := range a.local.Nodes {
		err = errors.Join(err, a.local.Freeze(n))
	}
	wait.For(ctx, length) // the servers must continue in any case
	for _, n := range a.local.Nodes {
		err = errors.Join(err, a.local.Thaw(n))
	}
	return err
}
