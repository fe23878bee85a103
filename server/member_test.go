package server

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/membership"
)

// Companions that join at the same time become members, but no more than membership.MaxVoters of them vote.
func TestTheNumberOfVotersIsLimitedWhenCompanionsJoinAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "n1")
		c.await("n1 is primary", c.ready("n1", "n1"))
		for i := range 11 {
			name := fmt.Sprintf("n%d", i+2)
			c.start(name, newFakeNode(name))
		}
		c.await("all are members", c.ready("n1", "n1"))
		voters, raftVoters := 0, 0
		for _, m := range c.members["n1"].State().Members {
			if !m.NonVoter {
				voters++
			}
		}
		for _, s := range c.members["n1"].log.Servers() {
			if s.Voter {
				raftVoters++
			}
		}
		if voters != membership.MaxVoters || raftVoters != membership.MaxVoters {
			t.Errorf("%d members are voters, and %d in the Raft cluster; want %d", voters, raftVoters, membership.MaxVoters)
		}
	})
}

// Orders that change different settings at the same time all take effect.
func TestOrdersAtTheSameTimeKeepEachOthersChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := readyCluster(t)
		for i := range 10 {
			want := api.Duration(time.Duration(i+1) * time.Second)
			var all sync.WaitGroup
			for _, patch := range []api.SettingsPatch{{PromoteBudget: &want}, {StopBudget: &want}} {
				all.Go(func() {
					if err := c.order("n1", api.Order{Settings: &patch}); err != nil {
						t.Error(err)
					}
				})
			}
			all.Wait()
			leader, _ := c.members["n1"].Leader()
			s := c.members[leader].State().Settings
			if s.PromoteBudget != time.Duration(want) || s.StopBudget != time.Duration(want) {
				t.Fatalf("promote_budget is %v and stop_budget %v after orders to set both to %v", s.PromoteBudget, s.StopBudget, time.Duration(want))
			}
		}
	})
}
