package server

import (
	"context"
	"fmt"
	"slices"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
)

// lossesOf returns a problem for each failover that has left acknowledged commits behind on a node. r is the node's last
// report, which may be zero. A problem lasts until an operator removes the saved WAL, or the node.
func lossesOf(s *failover.State, node string, r failover.Report) (problems []topology.Problem) {
	for _, l := range r.Saved {
		if t := s.LostBy(l); t != nil && l.Commits > 0 {
			problems = append(problems, topology.Problem{
				Code: "lost_commits", What: fmt.Sprintf("the failover of epoch %d has lost %s", t.Epoch, l),
				Fix: fmt.Sprintf("read README.txt in %s, repeat the writes that matter, and remove the directory", l.Dir),
			})
		}
	}
	for i := range s.History {
		t := &s.History[i]
		if t.Loss.Node == node && t.Loss.Dir == "" && t.Timeline == s.Timeline && r.Timeline < t.Timeline {
			problems = append(problems, topology.Problem{
				Code: "lost_commits", What: fmt.Sprintf("the failover of epoch %d has lost %s", t.Epoch, t.Loss),
				Fix: "start its companion, which saves that WAL before the node becomes a replica",
			})
		}
	}
	return problems
}

// slotLossesOf returns a problem for each lost slot, if the node is the primary. It lasts until an operator dismisses it.
func slotLossesOf(s *failover.State, node string) (problems []topology.Problem) {
	if node != s.Primary {
		return nil
	}
	for _, l := range s.Slots.Losses {
		problems = append(problems, l.Problem())
	}
	return problems
}

// dismissSlot ends the findings about a lost slot.
func (s *Server) dismissSlot(ctx context.Context, slot string) error {
	if !hasSlotLoss(s.log.State(), slot) {
		return refused("helios doctor lists the findings slot_dropped and slot_ahead", "no loss of a slot named %q is recorded", slot)
	}
	return s.propose(ctx, failover.Command{DismissSlot: slot})
}

func hasSlotLoss(s *failover.State, slot string) bool {
	return slices.ContainsFunc(s.Slots.Losses, func(l failover.SlotLoss) bool { return l.Slot == slot })
}
