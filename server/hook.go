package server

import (
	"context"
	"sync"

	"github.com/heliosdb/helios/server/internal/hook"
)

// startHook calls the hook of the node until ctx ends or the function stop is called. stop returns after
// the last call.
func (s *Server) startHook(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	if s.cfg.hook != nil {
		running.Go(func() {
			s.cfg.hook.Run(ctx, func() hook.Facts { return hook.FactsOf(s.State(), s.Local(), s.LeaseRemaining()) })
		})
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// hook returns the hook of the node, or nil if it has none.
func (w *wiring) hook() *hook.Runner {
	if w.cfg.OnRoleChange == "" {
		return nil
	}
	return hook.New(w.cfg.OnRoleChange, w.cfg.HookTimeout, w.log)
}
