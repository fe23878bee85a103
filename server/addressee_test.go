package server

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/api"
)

// After the nodes have exchanged their addresses, the log has the old ones for a moment.
func TestANodeRefusesCallsThatAreMeantForAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "n1", "n2", "n3")
		c.await("n1 is the primary", c.ready("n1", "n1"))
		caller := newPeerClient(nil, c.net.DialContext, nil)
		defer caller.close()
		moved := failover.Member{Name: "n2", Companion: "n3:7101"}
		for _, path := range []string{pathPromote, pathSeal, pathStop, pathPrepare, pathAssign, pathReinit, pathCancelReinit} {
			err := caller.callMember(t.Context(), moved, path, epochCall{Epoch: 9}, &empty{})
			if !errors.Is(err, &api.Error{Code: codeWrongNode}) {
				t.Errorf("%s for n2 at the address of n3 = %v, want %s", path, err, codeWrongNode)
			}
		}
		if err := caller.callMember(t.Context(), failover.Member{Name: "n3", Companion: "n3:7101"}, pathKnown, empty{}, &knownPrimary{}); err != nil {
			t.Errorf("a call for n3 at its address = %v, want no error", err)
		}
	})
}
