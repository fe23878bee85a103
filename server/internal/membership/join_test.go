package membership

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/internal/testkit/memnet"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
)

// A leader is the host, the log and the Raft node of a keeper. It notes when n2 gets another address.
type leader struct {
	Host
	Log
	Raft
	moved bool
}

// IsLeading implements Host.
func (*leader) IsLeading() bool { return true }

// CheckNewcomer implements Host.
func (*leader) CheckNewcomer(context.Context, failover.Member) error { return nil }

// State implements Log.
func (*leader) State() *failover.State {
	return &failover.State{Epoch: 1, Members: []failover.Member{{Name: "n2", Companion: "old:7101", Postgres: "old:5432"}}}
}

// AddVoter implements Log.
func (*leader) AddVoter(context.Context, string, string) error { return nil }

// Propose implements Log.
func (l *leader) Propose(context.Context, failover.Command) error {
	l.moved = true
	return nil
}

// ClusterID implements Raft.
func (*leader) ClusterID() uint64 { return 1 }

// Servers implements Raft.
func (*leader) Servers() []consensus.Server {
	return []consensus.Server{{Name: "n2", Address: "old:7101"}}
}

// Locate implements Raft.
func (l *leader) Locate(string, string) { l.moved = true }

// serveAsN2 answers each call after a delay, but not before the end of a stall.
func serveAsN2(t *testing.T, net *memnet.Net, addr string, delay, stall time.Duration) {
	awake := time.Now().Add(stall)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		select {
		case <-time.After(max(delay, time.Until(awake))):
			json.NewEncoder(w).Encode(Hello{Self: failover.Member{Name: "n2"}, Run: 1})
		case <-t.Context().Done():
		}
	})}
	listener := net.Listen(addr)
	var serving sync.WaitGroup
	serving.Go(func() { server.Serve(listener) })
	t.Cleanup(func() {
		server.Close()
		serving.Wait()
	})
}

func TestACopiedNameDoesNotReplaceABusyMember(t *testing.T) {
	newcomer := failover.Member{Name: "n2", Companion: "new:7101", Postgres: "new:5432"}
	ways := map[string]func(context.Context, *Keeper) error{
		"join": func(ctx context.Context, k *Keeper) error {
			_, err := k.HandleJoin(ctx, newcomer)
			return err
		},
		"greeting": func(ctx context.Context, k *Keeper) error {
			k.locate(ctx, Hello{Self: newcomer, Run: 2, Cluster: 1})
			return nil
		},
	}
	for name, old := range map[string]struct {
		closed       bool
		delay, stall time.Duration
		movedWithin  time.Duration // 0 for never
	}{
		"it answers at once": {},
		"it answers slowly":  {delay: time.Second},
		"it stalls":          {stall: 4 * time.Second},
		"its port is closed": {closed: true, movedWithin: time.Millisecond},
		"its machine is off": {stall: time.Hour, movedWithin: 7 * time.Second},
	} {
		for way, try := range ways {
			t.Run(name+"/"+way, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					net, l := memnet.New(), &leader{}
					serveAsN2(t, net, newcomer.Companion, 0, 0)
					if !old.closed {
						serveAsN2(t, net, "old:7101", old.delay, old.stall)
					}
					peers := peer.NewClient(nil, net.DialContext, nil)
					defer peers.Close()
					k := New(Config{Self: failover.Member{Name: "n1"}}, Parts{Host: l, Log: l, Raft: l, Peers: peers})
					began := time.Now()
					err := try(t.Context(), k)
					for !l.moved && time.Since(began) < time.Minute {
						time.Sleep(200 * time.Millisecond)
						err = try(t.Context(), k)
					}
					if took := time.Since(began); l.moved != (old.movedWithin != 0) || (l.moved && took > old.movedWithin) {
						t.Errorf("n2 has the new address after %v: %v; want that within %v, where 0 is never", took, l.moved, old.movedWithin)
					}
					if way == "join" && !l.moved && !errors.Is(err, &api.Error{Code: peer.CodeTaken}) {
						t.Errorf("HandleJoin = %v, want %s", err, peer.CodeTaken)
					}
				})
			})
		}
	}
}
