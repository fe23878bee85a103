package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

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
		err = s.callLeader(ctx, refusal.Leader, pathPlan, o, &steps)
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
	var reports []failover.Report
	unlogged := false
	for _, a := range askNodes(state.Members, func(m failover.Member) (inspection, error) {
		call, budget := inspectCall{Quick: true}, replicaBudget
		if m.Name == state.Primary {
			call.Unlogged, budget = true, peer.CallBudget
		}
		return callNode(ctx, s, budget, m.Name, pathInspect, call, s.handleInspect)
	}) {
		switch {
		case errors.Is(a.err, &api.Error{Code: peer.CodeOlder}):
			return nil, refused("upgrade helios on all nodes first", "the companion of %s is of an earlier release, which has no dry runs", a.node)
		case a.err == nil:
			reports, unlogged = append(reports, a.out.Report), unlogged || a.out.Unlogged
		case a.node == state.Primary:
			return nil, refused("helios status shows why", "the primary %s does not answer: %v", state.Primary, a.err)
		}
	}
	to, why := failover.Successor(state, reports, to)
	if why != "" {
		return nil, refused("helios status shows the replicas", "the switchover would be cancelled: %s", why)
	}
	steps := []string{
		fmt.Sprintf("check the configuration of %s and %s, and run a checkpoint on %[1]s", state.Primary, to),
		fmt.Sprintf("stop the primary %s, promote %s, and start %[1]s as a replica", state.Primary, to),
	}
	if unlogged {
		steps = append(steps, "lose the rows of the unlogged tables on "+state.Primary+", which no replica has")
	}
	var primary, next failover.Report
	for _, r := range reports {
		switch r.Node {
		case state.Primary:
			primary = r
		case to:
			next = r
		}
	}
	bound := slices.DeleteFunc(slices.Clone(primary.BoundSlots), func(slot string) bool { return slices.Contains(next.LogicalSlots, slot) })
	uncopied := slices.DeleteFunc(slices.Clone(primary.LogicalSlots), func(slot string) bool {
		return slices.Contains(next.LogicalSlots, slot) || slices.Contains(bound, slot)
	})
	uncopied = slices.Compact(slices.Sorted(slices.Values(append(uncopied, next.UncopiedSlots...))))
	if len(uncopied) > 0 {
		steps = slices.Insert(steps, 1, fmt.Sprintf("wait for copies of the replication slots %s on %s, and cancel the switchover without them, unless it is forced", strings.Join(uncopied, ", "), to))
	}
	if len(next.LogicalSlots) > 0 {
		steps = append(steps, "keep the replication slots "+strings.Join(next.LogicalSlots, ", "))
	}
	return append(steps, loseSlots(bound)...), nil
}

// replicaBudget limits the wait for a replica's report. helios switchover waits 2 s for the dry run that
// precedes it, and a frozen replica must not cost it the warnings.
const replicaBudget = 1500 * time.Millisecond

// loseSlots returns the step of a dry run that names lost slots; none if there are none.
func loseSlots(slots []string) []string {
	if len(slots) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("lose the replication slots %s: their clients must be set up again", strings.Join(slots, ", "))}
}
