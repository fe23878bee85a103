package server

import (
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
)

// A pastLog is a log that is still applying old entries.
type pastLog struct {
	Membership
	state *failover.State
}

func (l pastLog) State() *failover.State { return l.state }

func TestAHookGetsNoPrimaryOfAnOldEpoch(t *testing.T) {
	for name, tt := range map[string]struct {
		applied  failover.Epoch
		bulletin topology.Bulletin
		assigned failover.Assignment
		want     string
	}{
		"no leader has answered":    {applied: 2},
		"behind the bulletin":       {applied: 4, bulletin: topology.Bulletin{Term: 3, Epoch: 7}},
		"behind the assignment":     {applied: 4, assigned: failover.Assignment{Term: 3, Epoch: 7}},
		"in the bulletin's epoch":   {applied: 7, bulletin: topology.Bulletin{Term: 3, Epoch: 7}, want: "n1"},
		"in the assignment's epoch": {applied: 7, assigned: failover.Assignment{Term: 3, Epoch: 7}, want: "n1"},
	} {
		node := newFakeNode("n4")
		node.Assign(tt.assigned, 0)
		state := &failover.State{Epoch: tt.applied, Phase: failover.PhaseReady, Primary: "n1", Members: []failover.Member{{Name: "n1"}}}
		s := &Server{log: completeLog(pastLog{state: state}), node: completeNode(node), board: newBoard("n4")}
		s.board.post(&tt.bulletin)
		if got := s.hookFacts(); got.Primary != tt.want {
			t.Errorf("%s: the primary for the hook = %q, want %q", name, got.Primary, tt.want)
		}
	}
}
