package server

import (
	"context"
	"fmt"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/agent"
	"github.com/heliosdb/helios/server/api"
)

// ErrHalt is the cause for the context of [Run] that ends the whole node, because its machine
// or container stops. A primary first hands over its role. Then PostgreSQL is shut down.
var ErrHalt = agent.ErrHalt

// handOverBudget limits the switchover before a node halts.
const handOverBudget = 20 * time.Second

// handsOver reports whether a node that halts gives the role of the primary away. Like a failover, that
// does not happen while the operator has switched automatic changes off.
func handsOver(state *failover.State, node string) bool {
	automatic := !state.Paused && state.Settings.AutoFailover
	return state.Primary == node && automatic && len(state.Members) > 1
}

// handOver moves the role of the primary to another node, if this node has it. The leader checks the
// conditions again, because this companion may not know of a pause yet.
func (s *Server) handOver(ctx context.Context) {
	self := s.cfg.Self.Name
	if !handsOver(s.log.State(), self) {
		return
	}
	if slots, unlogged := s.Local().BoundSlots, s.node.HasUnlogged(); unlogged || len(slots) > 0 {
		s.logger.WarnContext(ctx, "the next primary will lack unlogged rows or replication slots", "unlogged", unlogged, "slots", slots)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, handOverBudget, fmt.Errorf("not done within %v", handOverBudget))
	defer cancel()
	if err := s.Do(ctx, api.Order{By: self, Switchover: &api.Switchover{}, Halting: self}); err != nil {
		s.logger.WarnContext(ctx, "the primary stops without a switchover", "error", err)
	}
}
