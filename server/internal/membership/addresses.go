package membership

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/peer"
)

// locate tells Raft where a companion of this cluster is, if the log has another address for it. It
// does not do so while a companion with that name may run at the old address: the new one may be a
// copy of its machine, and the two must not both vote.
func (k *Keeper) locate(ctx context.Context, h Hello) {
	if k.raft == nil {
		return
	}
	sameCluster := h.Cluster != 0 && h.Cluster == k.raft.ClusterID()
	if !sameCluster || h.Self.Name == k.cfg.Self.Name {
		return
	}
	for _, known := range k.raft.Servers() {
		if known.Name != h.Self.Name {
			continue
		}
		if known.Address != h.Self.Companion {
			there, final := k.askOldAddress(ctx, known.Address)
			if !final || there.IsOlder() || (there.Self.Name == known.Name && there.Run != h.Run) {
				return
			}
		}
		k.raft.Locate(known.Name, h.Self.Companion)
	}
}

// checkMoved returns an error unless a member has left the address that the log has for it.
func (k *Keeper) checkMoved(ctx context.Context, m failover.Member) error {
	there, final := k.askOldAddress(ctx, m.Companion)
	switch {
	case !final:
		return &api.Error{Code: api.CodeNotYet, Message: fmt.Sprintf("another companion with the name %s may be running at %s, which does not answer", m.Name, m.Companion)}
	case there.Self.Name == m.Name, there.IsOlder() && k.peers.AnswersAs(ctx, m, peer.CallBudget):
		return &api.Error{Code: peer.CodeTaken, Message: fmt.Sprintf("another companion with the name %s is running at %s", m.Name, m.Companion), Hint: "give every companion a different --name"}
	}
	return nil
}

// shareAddress reports whether two members have an address in common.
func shareAddress(a, b failover.Member) bool {
	return a.Companion == b.Companion || (a.Postgres != "" && a.Postgres == b.Postgres)
}

// freeAddresses lets a known member take addresses that the log still has for other members. This
// happens when machines get each other's addresses. Neither Raft nor the state allows an address
// twice, so the old entry gets another spelling of it until its member reports a new one. An address
// stays taken if the other member answers and still uses it.
func (k *Keeper) freeAddresses(ctx context.Context, m failover.Member) error {
	state := k.log.State()
	if _, known := state.Member(m.Name); !known || k.raft == nil {
		return nil
	}
	for _, other := range state.Members {
		if other.Name == m.Name || !shareAddress(other, m) {
			continue
		}
		if there := k.Ask(ctx, other.Companion, Hello{}); there.IsOlder() || (there.Self.Name == other.Name && shareAddress(there.Self, m)) {
			continue
		}
		if other.Postgres != "" && other.Postgres == m.Postgres {
			other.Postgres = respell(other.Postgres, state.Members)
		}
		if other.Companion == m.Companion {
			other.Companion = respell(other.Companion, state.Members)
			if err := k.raft.SetAddress(ctx, other.Name, other.Companion); err != nil {
				return err
			}
		}
		if err := k.log.Propose(ctx, failover.Command{At: time.Now(), Join: &other}); err != nil {
			return err
		}
	}
	return nil
}

// respell puts zeros before the port of an address until no member has that text.
func respell(addr string, members []failover.Member) string {
	for slices.ContainsFunc(members, func(m failover.Member) bool { return m.Companion == addr || m.Postgres == addr }) {
		host, port, _ := net.SplitHostPort(addr) // the configuration of the member was checked
		addr = net.JoinHostPort(host, "0"+port)
	}
	return addr
}
