package server

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/server/api"
)

// A reclonedNode records the order to clone that it gets.
type reclonedNode struct {
	witness
	ahead bool
	got   string
}

func (n *reclonedNode) Picture() failover.Report          { return failover.Report{Ahead: n.ahead} }
func (n *reclonedNode) Reinit(context.Context) error      { n.got = "plain"; return nil }
func (n *reclonedNode) ForceReinit(context.Context) error { n.got = "forced"; return nil }
func (n *reclonedNode) CancelReinit() error               { return nil }

func TestANodeThatIsAheadIsClonedOnlyByForce(t *testing.T) {
	for name, tt := range map[string]struct {
		ahead, force bool
		want         string
	}{
		"not ahead":        {false, false, "plain"},
		"ahead":            {true, false, ""},
		"ahead and forced": {true, true, "forced"},
	} {
		t.Run(name, func(t *testing.T) {
			n := &reclonedNode{ahead: tt.ahead}
			s := &Server{node: completeNode(n), cfg: Config{Self: failover.Member{Name: "n2"}}}
			_, err := s.handleReinit(t.Context(), reinitCall{Force: tt.force})
			refusal, refused := errors.AsType[*api.Error](err)
			if n.got != tt.want || refused != (tt.want == "") || (refused && !strings.Contains(refusal.Hint, "--force n2")) {
				t.Errorf("handleReinit = %v, and the node got the order %q; want %q", err, n.got, tt.want)
			}
		})
	}
}

func TestAForcedFailoverPromotesANodeInMaintenance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "n1", "n2", "n3")
		c.await("n1 is primary of three", c.ready("n1", "n1"))
		err := c.order("n2", api.Order{Maintenance: &api.Maintenance{Node: "n3", On: true}})
		time.Sleep(5 * time.Second)
		if err := errors.Join(err, c.order("n2", api.Order{Failover: &api.Failover{To: "n3", Force: true, AcceptLoss: "n1"}})); err != nil {
			t.Errorf("the orders = %v, want n3 promoted", err)
		}
	})
}

func TestAForcedFailoverToAServerThatIsDownLeavesThePrimaryAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "n1", "n2", "n3")
		c.await("n1 is primary of three", c.ready("n1", "n1"))
		if err := c.order("n2", api.Order{Maintenance: &api.Maintenance{Node: "n1", On: true}}); err != nil { // the bulletin then hides that it is up
			t.Fatal(err)
		}
		n3 := c.members["n3"].node
		n3.mu.Lock()
		n3.staysDown = true
		n3.mu.Unlock()
		n3.crash()
		time.Sleep(5 * time.Second)
		epoch := c.members["n1"].State().Epoch
		err := c.order("n2", api.Order{Failover: &api.Failover{To: "n3", Force: true, AcceptLoss: "n1"}})
		if now := c.members["n1"].State().Epoch; err == nil || !strings.Contains(err.Error(), "n3 admits no session") || now != epoch {
			t.Errorf("the order = %v, and the epoch has gone from %d to %d; want a refusal, and no new epoch", err, epoch, now)
		}
	})
}

// The log of n3 gets no entries for a while, as on a busy machine.
func TestACompanionShowsTheSettingsThatItHasChanged(t *testing.T) {
	usual := api.Duration(failover.DefaultSettings().StopBudget)
	for name, tt := range map[string]struct {
		late           time.Duration
		unseen, wanted api.Duration // set at the leader, and then at n3
	}{
		"the log is very late":                 {3 * time.Second, usual, usual + 1},
		"the outdated log has the right value": {100 * time.Millisecond, usual + 1, usual},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := readyCluster(t)
				time.Sleep(5 * time.Second)
				c.late.Store("n3:7101", time.Now().Add(tt.late))
				must.OK(t, c.order("n1", api.Order{Settings: &api.SettingsPatch{StopBudget: &tt.unseen}}))
				must.OK(t, c.order("n3", api.Order{Settings: &api.SettingsPatch{StopBudget: &tt.wanted}}))
				got, applied := c.members["n3"].State().Settings.StopBudget, c.members["n3"].Consensus().Applied
				if leader := c.members["n1"].Consensus().Applied; api.Duration(got) != tt.wanted || applied < leader {
					t.Errorf("after its order, n3 has stop_budget %v and entry %d, want %v and entry %d", got, applied, time.Duration(tt.wanted), leader)
				}
			})
		})
	}
}

// The other companions still take the dead one for their leader. The command repeats an order that has no leader.
func TestAnOrderForALeaderThatHasJustDiedMayBeRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := readyCluster(t)
		time.Sleep(5 * time.Second)
		leader, _ := c.members["n1"].Leader()
		other := map[string]string{"n1": "n2", "n2": "n3", "n3": "n1"}[leader]
		c.members[leader].end()
		synctest.Wait()
		noLeader := &api.Error{Code: api.CodeNoLeader}
		if _, err := c.members[other].Plan(t.Context(), api.Order{Switchover: &api.Switchover{}}); !errors.Is(err, noLeader) {
			t.Errorf("the dry run = %v, want the code no_leader", err)
		}
		pause := api.Order{Pause: new(true)}
		if err := c.order(other, pause); !errors.Is(err, noLeader) {
			t.Errorf("the order = %v, want the code no_leader", err)
		}
		c.await("the next leader takes the order", func() bool { return c.order(other, pause) == nil })
	})
}
