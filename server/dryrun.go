package server

import (
	"context"
	"errors"

	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
)

// pathPlan forwards a dry run to the leader. A field of peer.PathOrder would make an earlier release
// carry out the order.
const pathPlan = "/peer/plan"

// Plan implements [api.Planner]. The leader answers, because it has the reports of all nodes.
func (s *Server) Plan(ctx context.Context, o api.Order) ([]string, error) {
	steps, err := s.plan(ctx, o)
	for range 3 {
		refusal, ok := errors.AsType[*api.Error](err)
		if !ok || refusal.Code != api.CodeNotLeader || refusal.Leader == "" {
			break
		}
		err = s.peers.Call(ctx, refusal.Leader, pathPlan, o, &steps)
	}
	switch refusal, ok := errors.AsType[*api.Error](err); {
	case ok && refusal.Code == api.CodeNotLeader:
		return nil, &api.Error{Code: api.CodeNoLeader, Message: refusal.Message, Hint: refusal.Hint}
	case ok && refusal.Code == peer.CodeOlder:
		return nil, refused("upgrade helios on all nodes first", "the leading companion is of an earlier release, which has no dry runs")
	}
	return steps, err
}

// plan returns the steps of an order without taking them; only the leader can.
func (s *Server) plan(ctx context.Context, o api.Order) ([]string, error) {
	switch {
	case !s.conductor.isLeading():
		return nil, s.conductor.notLeader()
	case o.IsUpgrade():
		_, steps, err := s.planUpgrade(ctx, o)
		return steps, err
	case o.Restart != nil:
		return s.restartSteps(ctx, *o.Restart)
	case o.CancelRestart:
		return s.cancelSteps(), nil
	case o.Parameters != nil, o.HBA != nil:
		return s.configurer.plan(ctx, o)
	}
	return nil, refused("", "the order %s has no dry run", o.Name())
}
