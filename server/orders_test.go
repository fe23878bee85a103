package server

import (
	"context"
	"errors"
	"strings"
	"testing"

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
