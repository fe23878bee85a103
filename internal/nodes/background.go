package nodes

import (
	"context"
	"sync"
)

// watch runs the prober and the roster until ctx ends, and waits for them.
func (s *Set) watch(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	if s.Roster() != nil {
		// The first reads should avoid excluded replicas too, so the probes wait a little for the first listing.
		listed, ready := context.WithTimeoutCause(ctx, s.cfg.ProbeTimeout/4, context.DeadlineExceeded)
		defer ready()
		running.Go(func() { s.roster.run(ctx, ready) })
		<-listed.Done()
	}
	if err := s.prober.Run(ctx); ctx.Err() == nil {
		s.cfg.Log.ErrorContext(ctx, "probes have stopped: the driver no longer notices changes of the cluster", "error", err)
	}
}
