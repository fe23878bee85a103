package server

import (
	"context"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/agent"
	"github.com/heliosdb/helios/server/internal/peer"
)

// n4 accepts connections and never answers, like a machine that hangs. Nothing listens at
// the address of n5.
func TestAskAroundReturnsTheNewestKnownPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := readyCluster(t)
		c.await("n2 knows that", c.ready("n2", "n1"))
		hung := c.net.Listen("n4:7101")
		defer hung.Close()
		state := *c.members["n1"].State()
		for _, m := range []failover.Member{{Name: "n4"}, {Name: "n5"}, {Name: "n6", NonVoter: true}} {
			m.Companion = m.Name + ":7101"
			state.Members = append(state.Members, m)
		}
		callers := peer.NewClient(nil, c.net.DialContext, nil).WithoutKeepAlives()
		var stops announcedStops
		ask := func(s *failover.State) agent.Around {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return askKnownPrimary(ctx, s, "n1", callers, &stops)
		}
		stops.handle(t.Context(), stopCall{"n4", true})
		stops.handle(t.Context(), stopCall{"n5", true})
		want := agent.Around{Voters: 5, Silent: 2, Stopped: 1, Epoch: 1, Primary: "n1"}
		if got := ask(&state); got != want {
			t.Errorf("askKnownPrimary = %+v, want %+v", got, want)
		}
		stops.handle(t.Context(), stopCall{"n5", false})
		if got := ask(&state); got.Stopped != 0 {
			t.Errorf("after the return of n5 askKnownPrimary = %+v, want no voter stopped", got)
		}
		stops.handle(t.Context(), stopCall{"n5", true})
		time.Sleep(stopMemory)
		if got := ask(&state); got.Stopped != 0 {
			t.Errorf("%v after the stop of n5 askKnownPrimary = %+v, want no voter stopped", stopMemory, got)
		}
		c.members["n1"].node.crash()
		c.awaitSuccessor()
		if got := ask(&state); got.Epoch != 2 || got.Primary != c.members["n2"].State().Primary {
			t.Errorf("after a failover to %s askKnownPrimary = %+v", c.members["n2"].State().Primary, got)
		}
		if got := ask(&failover.State{}); got != (agent.Around{}) {
			t.Errorf("without members askKnownPrimary = %+v", got)
		}
	})
}

// The names of n2 and n3 resolve to addresses that they have left, but only for n1.
func TestAskAroundWithOutdatedAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "n1", "n2", "n3")
		c.await("n1 is primary of three", c.ready("n1", "n1"))
		time.Sleep(5 * time.Second)
		stranger := &http.Server{Handler: http.NotFoundHandler()}
		go stranger.Serve(c.net.Listen("stranger:7101"))
		defer stranger.Close()
		askAt := func(addr string) agent.Around {
			dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
				return c.net.DialContext(ctx, network, addr)
			}
			return askKnownPrimary(t.Context(), c.members["n1"].State(), "n1", peer.NewClient(nil, dial, nil).WithoutKeepAlives(), &announcedStops{})
		}
		for addr, silent := range map[string]int{"n1:7101": 2, "n2:7101": 1, "stranger:7101": 2, "closed:7101": 2} {
			if got := askAt(addr); got.Silent != silent {
				t.Errorf("with both voters looked for at %s, askKnownPrimary = %+v, want %d silent", addr, got, silent)
			}
		}
		c.members["n1"].node.crash()
		c.await("Raft has told n1 of its successor", func() bool { k := knownPrimaryOf(c.members["n1"].State()); return k.Epoch == 2 && k.Primary != "" })
		if got := askAt("closed:7101"); got.Epoch != 2 || got.Primary != c.members["n1"].State().Primary {
			t.Errorf("with closed ports, askKnownPrimary = %+v, want the primary of epoch 2", got)
		}
	})
}
