package server

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
)

// Without TLS, an order in a call between companions needs the token too, as in the API.
func TestOrdersBetweenCompanionsNeedTheToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t)
		c.token = "secret"
		for _, name := range []string{"n1", "n2", "n3"} {
			c.start(name, newFakeNode(name))
		}
		c.await("n1 is the primary of three", c.ready("n3", "n1"))
		var leader *testCompanion
		for _, a := range c.members {
			if a.conductor.isLeading() {
				leader = a
			}
		}
		caller := peer.NewClient(nil, c.net.DialContext, nil)
		defer caller.Close()
		for path, in := range map[string]any{
			peer.PathOrder:  api.Order{Pause: new(true)},
			peer.PathReinit: epochCall{1},
			peer.PathJoin:   failover.Member{Name: "n9", Companion: "n9:7101", Postgres: "n9:5432"},
		} {
			err := caller.Call(t.Context(), leader.cfg.Self.Companion, path, in, &struct{}{})
			refusal, ok := errors.AsType[*api.Error](err)
			if !ok || refusal.Code != api.CodeUnauthorized || refusal.Leader != leader.cfg.Self.Companion {
				t.Errorf("POST %s without a token = %v, want unauthorized, with the address for another attempt", path, err)
			}
		}
		for _, a := range c.members { // forwarded with the token
			if err := a.Do(t.Context(), api.Order{Pause: new(true)}); err != nil {
				t.Errorf("an order at %s = %v", a.cfg.Self.Name, err)
			}
		}
	})
}
