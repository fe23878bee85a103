package server

import (
	"context"
	"sync"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/internal/hook"
)

// startHook calls the hook of the node until ctx ends or the function stop is called. stop returns after
// the last call.
func (s *Server) startHook(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	if s.cfg.hook != nil {
		running.Go(func() {
			s.cfg.hook.Run(ctx, s.hookFacts)
		})
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// hookFacts returns the present facts. After a start, the log passes through the states of old epochs. So
// it counts only when it has reached the epoch that a leader has named, in a bulletin or an assignment.
func (s *Server) hookFacts() hook.Facts {
	state, local := s.State(), s.Local()
	b, _ := s.Bulletin()
	if heard := b.Term != 0 || local.Term != 0; !heard || state.Epoch < max(failover.Epoch(b.Epoch), local.Epoch) {
		state = &failover.State{}
	}
	return hook.FactsOf(state, local, s.LeaseRemaining())
}

// hook returns the hook of the node, or nil if it has none.
func (w *wiring) hook() *hook.Runner {
	if w.cfg.OnRoleChange == "" {
		return nil
	}
	return hook.New(w.cfg.OnRoleChange, w.cfg.HookTimeout, w.log)
}
