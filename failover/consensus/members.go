package consensus

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"

	"github.com/heliosdb/helios/failover"
)

// A Server is one node of the Raft cluster.
type Server struct {
	Name    string
	Address string // address of the node's companion
	Voter   bool

	Postgres string // address of the node's server, if it has one; only [Hold] sets it
}

// Servers returns the nodes of the Raft cluster, as far as this node knows.
func (n *Node) Servers() []Server {
	var servers []Server
	for _, s := range n.servers() {
		servers = append(servers, Server{Name: string(s.ID), Address: string(s.Address), Voter: s.Suffrage == raft.Voter})
	}
	return servers
}

func (n *Node) servers() []raft.Server { return n.raft.GetConfiguration().Configuration().Servers }

// Fresh reports whether the node does not belong to a cluster yet. It can then create one or be
// added to one.
func (n *Node) Fresh() bool { return len(n.servers()) == 0 }

// ClusterID returns the random number that identifies the log of the node's cluster; 0 if it has
// none. A fresh node has one as soon as a node of a cluster has called it.
func (n *Node) ClusterID() uint64 {
	n.identity.mu.Lock()
	defer n.identity.mu.Unlock()
	return n.identity.cluster
}

// Claimed returns a channel that is closed when a node of another cluster has called this node by
// its name. The other cluster then has a member with the name and the address of this node.
func (n *Node) Claimed() <-chan struct{} { return n.identity.claimed }

// Bootstrap creates a new cluster with this node as its only voter. It returns when the node is
// the leader and a member of the cluster. It may be called again after it was interrupted. The
// error is [ErrExists] if a cluster has called the node before.
func (n *Node) Bootstrap(ctx context.Context, m failover.Member) error {
	if m.Name != n.name || m.NonVoter {
		return fmt.Errorf("consensus: %s cannot create a cluster for %s", n.name, m.Name)
	}
	if !n.Fresh() && (len(n.servers()) != 1 || len(n.State().Members) > 0) {
		return fmt.Errorf("consensus: %s %w", n.name, ErrExists)
	}
	if n.Fresh() {
		if err := n.createCluster(ctx); err != nil {
			return err
		}
	}
	for {
		err := n.Propose(ctx, failover.Command{At: time.Now(), Join: &m})
		if !errors.Is(err, ErrNotLeader) {
			return err
		}
		select {
		case <-time.After(n.timings.Heartbeat / 10): // this node is the only voter, so it will win the election
		case <-ctx.Done():
			return fmt.Errorf("consensus: %w", context.Cause(ctx))
		}
	}
}

// createCluster makes this node the only voter of a new log.
func (n *Node) createCluster(ctx context.Context) error {
	if err := n.identity.createCluster(); err != nil {
		return fmt.Errorf("consensus: %w", err)
	}
	alone := raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter, ID: raft.ServerID(n.name), Address: n.transport.LocalAddr(),
	}}}
	return n.call(ctx, func() error { return n.raft.BootstrapCluster(alone).Error() })
}

// createCluster chooses the ID of the new cluster.
func (i *identity) createCluster() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.cluster != 0 && i.newcomer {
		return fmt.Errorf("%s %w", i.name, ErrExists)
	}
	if err := i.store.bolt.SetUint64(newcomerKey, 0); err != nil {
		return err
	}
	i.newcomer = false
	cluster := rand.Uint64() | 1
	if err := i.store.setCluster(cluster); err != nil {
		return err
	}
	i.cluster = cluster
	return nil
}

// AddVoter makes the node at addr a voter. The node may be new, a non-voter, or a member with a new
// address. Only the leader can do this. The node must answer at addr, since in a small cluster one
// unreachable voter can prevent every further decision. When AddVoter returns, the node may not
// have the log yet.
func (n *Node) AddVoter(ctx context.Context, name, addr string) error {
	if err := n.checkReachable(ctx, name, addr); err != nil {
		return err
	}
	return n.call(ctx, func() error {
		return n.raft.AddVoter(raft.ServerID(name), raft.ServerAddress(addr), 0, timeLeft(ctx)).Error()
	})
}

// AddNonvoter makes the node at addr a non-voter, which receives the log. The node may be new, a
// voter, or a member with a new address. Only the leader can do this.
func (n *Node) AddNonvoter(ctx context.Context, name, addr string) error {
	if err := n.checkReachable(ctx, name, addr); err != nil {
		return err
	}
	for _, s := range n.Servers() {
		if s.Name != name || !s.Voter {
			continue
		}
		if err := n.call(ctx, func() error { return n.raft.DemoteVoter(raft.ServerID(name), 0, timeLeft(ctx)).Error() }); err != nil {
			return err
		}
	}
	return n.call(ctx, func() error {
		return n.raft.AddNonvoter(raft.ServerID(name), raft.ServerAddress(addr), 0, timeLeft(ctx)).Error()
	})
}

// Remove removes a node from the cluster. Only the leader can do this. If the leader removes
// itself, the other nodes elect a new leader. A removed node can be added again.
func (n *Node) Remove(ctx context.Context, name string) error {
	return n.call(ctx, func() error { return n.raft.RemoveServer(raft.ServerID(name), 0, timeLeft(ctx)).Error() })
}

// checkReachable returns an error if the node with that name does not answer at addr. It asks for a
// pre-vote in an old term, which changes nothing there.
func (n *Node) checkReachable(ctx context.Context, name, addr string) error {
	if n.raft.State() != raft.Leader {
		return n.explain(raft.ErrNotLeader)
	}
	if name == n.name {
		return nil
	}
	self := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.name), Addr: []byte(n.transport.LocalAddr())}
	err := n.call(ctx, func() error {
		var resp raft.RequestPreVoteResponse
		err := n.transport.RequestPreVote(raft.ServerID(name), raft.ServerAddress(addr), &raft.RequestPreVoteRequest{RPCHeader: self}, &resp)
		if err == nil && string(resp.ID) != name {
			err = fmt.Errorf("%s at %s: %w: %s", name, addr, ErrOtherNode, resp.ID)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("%w; a node must be reachable to be added", err)
	}
	return nil
}
