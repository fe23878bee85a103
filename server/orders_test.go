package server

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/failover"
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
