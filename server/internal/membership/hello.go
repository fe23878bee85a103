package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/internal/companion/datadir"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
)

// A Hello is a companion's description of itself. Companions exchange it without a leader: to
// create a cluster together, and to find each other at new addresses.
type Hello struct {
	Self    failover.Member `json:"self"`    // as configured
	Run     uint64          `json:"run"`     // identifies the process
	Cluster uint64          `json:"cluster"` // ID of its log; 0 if it belongs to no cluster

	HasData bool `json:"has_data"`
	Replica bool `json:"replica"` // the data is that of a replica
	Backup  bool `json:"backup"`  // the data is a restored backup
	// Occupied says that it has no server, but its data directory has other files or cannot be read.
	Occupied bool `json:"occupied,omitempty"`

	Alone  bool   `json:"alone"`  // it has neither peers nor join, so it creates a cluster by itself
	Peers  bool   `json:"peers"`  // it has peers, so it takes part in the choice of a founder
	Ballot uint64 `json:"ballot"` // identifies its offer to be the founder; 0 if it makes none
	Backs  uint64 `json:"backs"`  // the Ballot that it supports; 0 for none

	Format failover.Format `json:"format,omitempty"` // of the log that it knows

	AllowHBA bool `json:"allow_hba,omitempty"` // as configured; earlier releases do not tell it
}

// An Answer is the result of a greeting.
type Answer struct {
	Hello // zero if Err is set

	Addr string
	Err  error
}

// IsOlder reports whether the companion runs a release that knows no greetings.
func (a Answer) IsOlder() bool { return errors.Is(a.Err, &api.Error{Code: peer.CodeOlder}) }

var errNoAnswer = fmt.Errorf("no answer within %v", peer.CallBudget)

// clusterID returns the ID of this companion's log; 0 if it belongs to no cluster.
func (k *Keeper) clusterID() uint64 {
	if k.raft != nil {
		return k.raft.ClusterID()
	}
	if k.log.Fresh() {
		return 0
	}
	return 1
}

// servers returns the nodes of the Raft cluster. Unlike the members in the state, they are known
// without a leader.
func (k *Keeper) servers() []consensus.Server {
	if k.raft != nil {
		return k.raft.Servers()
	}
	return nil
}

// isAlone reports whether this companion is the only one of its cluster.
func (k *Keeper) isAlone() bool {
	servers := k.servers()
	return len(servers) == 1 && servers[0].Name == k.cfg.Self.Name
}

// Describe returns this companion's hello.
func (k *Keeper) Describe() Hello {
	h := Hello{
		Self: k.cfg.Self, Run: k.cfg.Run, Cluster: k.clusterID(), HasData: !k.cfg.Self.Witness && k.node.HasData(), Replica: IsReplica(k.cfg.DataDir),
		Alone: len(k.cfg.Join)+len(k.cfg.Peers) == 0, Peers: len(k.cfg.Peers) > 0, Backup: MayBecomeCluster(k.cfg.DataDir),
	}
	h.Occupied = !h.HasData && k.cfg.DataDir != "" && datadir.CheckEmpty(k.cfg.DataDir) != nil
	h.Format, h.AllowHBA = failover.NewestFormat(), k.cfg.AllowHBA
	h.Ballot, h.Backs = k.founding.ballots()
	return h
}

// HandleHello answers a greeting. A caller that only asks sends the zero hello.
func (k *Keeper) HandleHello(ctx context.Context, from Hello) (Hello, error) {
	if from.Cluster != 0 && k.host.CheckCaller(ctx, from.Self) == nil {
		k.locate(ctx, from)
	}
	return k.Describe(), nil
}

// greetAll exchanges hellos with all companions that this one knows of.
func (k *Keeper) greetAll(ctx context.Context) []Answer {
	answers := k.AskAll(ctx, k.Describe(), nil)
	for _, a := range answers {
		k.locate(ctx, a.Hello)
	}
	return answers
}

// AskAll sends a hello to all addresses in the configuration and in the log at once, except this
// companion's own. If enough is not nil, AskAll returns at the first answer for which it is true.
func (k *Keeper) AskAll(ctx context.Context, h Hello, enough func(Answer) bool) []Answer {
	addrs := slices.Concat(k.cfg.Join, k.cfg.Peers)
	for _, server := range k.servers() {
		if server.Name != k.cfg.Self.Name {
			addrs = append(addrs, server.Address)
		}
	}
	slices.Sort(addrs)
	addrs = slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == k.cfg.Self.Companion })
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make([]Answer, len(addrs))
	var asking sync.WaitGroup
	for i, addr := range addrs {
		asking.Go(func() {
			answers[i] = k.Ask(ctx, addr, h)
			if enough != nil && enough(answers[i]) {
				cancel()
			}
		})
	}
	asking.Wait()
	// The list may name this companion in another way, such as localhost for 127.0.0.1.
	return slices.DeleteFunc(answers, func(a Answer) bool { return a.Err == nil && a.Run == k.cfg.Run })
}

// Ask sends a hello to the companion at addr, and waits for its answer up to peer.CallBudget.
func (k *Keeper) Ask(ctx context.Context, addr string, h Hello) Answer {
	ctx, cancel := context.WithTimeoutCause(ctx, peer.CallBudget, errNoAnswer)
	defer cancel()
	var theirs Hello
	if err := k.peers.Call(ctx, addr, peer.PathHello, h, &theirs); err != nil {
		return Answer{Addr: addr, Err: err}
	}
	return Answer{Hello: theirs, Addr: addr}
}
