package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/heliosdb/helios/failover"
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
	case o.Switchover != nil:
		return s.switchoverSteps(ctx, o.Switchover.To)
	case o.Restart != nil:
		return s.restartSteps(ctx, *o.Restart)
	case o.CancelRestart:
		return s.cancelSteps(), nil
	case o.Parameters != nil, o.HBA != nil:
		return s.configurer.plan(ctx, o)
	}
	return nil, refused("", "the order %s has no dry run", o.Name())
}

// switchoverSteps answers the dry run of a switchover. Each step that loses something begins with "lose".
func (s *Server) switchoverSteps(ctx context.Context, to string) ([]string, error) {
	state := s.log.State()
	if err := refusalOf(state, failover.Command{Switchover: &failover.Switchover{To: to}}); err != nil {
		return nil, err
	}
	own, err := callNode(ctx, s, peer.CallBudget, state.Primary, pathInspect, inspectCall{Unlogged: true, Quick: true}, s.handleInspect)
	if err != nil {
		return nil, refused("helios status shows why", "the primary %s does not answer: %v", state.Primary, err)
	}
	steps := []string{fmt.Sprintf("stop the primary %s, and promote %s if it can take over", state.Primary, cmp.Or(to, "the best candidate"))}
	if own.Unlogged {
		steps = append(steps, "lose the rows of the unlogged tables on "+state.Primary+", which no replica has")
	}
	return append(steps, s.lostSlots(state.Primary)...), nil
}

// lostSlots returns the step of a dry run that names the slots which only the primary has; none if it has none.
func (s *Server) lostSlots(primary string) []string {
	b, _ := s.board.peek()
	for _, n := range b.Nodes {
		if n.Name == primary && len(n.BoundSlots) > 0 {
			return []string{fmt.Sprintf("lose the replication slots %s: their clients must be set up again", strings.Join(n.BoundSlots, ", "))}
		}
	}
	return nil
}
