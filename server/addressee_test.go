package server

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
)

// After the nodes have exchanged their addresses, the log has the old ones for a moment.
func TestANodeRefusesCallsThatAreMeantForAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "n1", "n2", "n3")
		c.await("n1 is the primary", c.ready("n1", "n1"))
		caller := peer.NewClient(nil, c.net.DialContext, nil)
		defer caller.Close()
		moved := failover.Member{Name: "n2", Companion: "n3:7101"}
		for _, path := range []string{peer.PathPromote, peer.PathSeal, peer.PathStop, peer.PathPrepare, peer.PathAssign, peer.PathReinit, peer.PathCancelReinit} {
			err := caller.CallMember(t.Context(), moved, path, epochCall{Epoch: 9}, &empty{})
			if !errors.Is(err, &api.Error{Code: peer.CodeWrongNode}) {
				t.Errorf("%s for n2 at the address of n3 = %v, want %s", path, err, peer.CodeWrongNode)
			}
		}
		if err := caller.CallMember(t.Context(), failover.Member{Name: "n3", Companion: "n3:7101"}, peer.PathKnown, empty{}, &knownPrimary{}); err != nil {
			t.Errorf("a call for n3 at its address = %v, want no error", err)
		}
	})
}
