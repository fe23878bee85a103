package server

import (
	"context"
	"net"
	"slices"
	"time"

	"github.com/heliosdb/helios/failover"
)

// locate tells Raft where a companion of this cluster is, if the log has another address for it. It
// does not do so while a companion with that name answers at the old address: the new one may be a
// copy of its machine, and the two must not both vote.
func (s *Server) locate(ctx context.Context, h hello) {
	r, ok := s.log.(raftNode)
	if !ok || h.Cluster == 0 || h.Cluster != r.ClusterID() || h.Self.Name == s.cfg.Self.Name {
		return
	}
	for _, known := range r.Servers() {
		if known.Name != h.Self.Name {
			continue
		}
		if known.Address != h.Self.Companion {
			asking, cancel := context.WithTimeout(ctx, dialBudget)
			there := s.ask(asking, known.Address, hello{})
			cancel()
			if there.isOlder() || (there.Self.Name == known.Name && there.Run != h.Run) {
				return
			}
		}
		r.Locate(known.Name, h.Self.Companion)
	}
}

// shareAddress reports whether two members have an address in common.
func shareAddress(a, b failover.Member) bool {
	return a.Companion == b.Companion || (a.Postgres != "" && a.Postgres == b.Postgres)
}

// freeAddresses lets a known member take addresses that the log still has for other members. This
// happens when machines get each other's addresses. Neither Raft nor the state allows an address
// twice, so the old entry gets another spelling of it until its member reports a new one. An address
// stays taken if the other member answers and still uses it.
func (s *Server) freeAddresses(ctx context.Context, m failover.Member) error {
	state := s.log.State()
	r, ok := s.log.(raftNode)
	if _, known := state.Member(m.Name); !known || !ok {
		return nil
	}
	for _, other := range state.Members {
		if other.Name == m.Name || !shareAddress(other, m) {
			continue
		}
		if there := s.ask(ctx, other.Companion, hello{}); there.isOlder() || (there.Self.Name == other.Name && shareAddress(there.Self, m)) {
			continue
		}
		if other.Postgres != "" && other.Postgres == m.Postgres {
			other.Postgres = respell(other.Postgres, state.Members)
		}
		if other.Companion == m.Companion {
			other.Companion = respell(other.Companion, state.Members)
			if err := r.SetAddress(ctx, other.Name, other.Companion); err != nil {
				return err
			}
		}
		if err := s.log.Propose(ctx, failover.Command{At: time.Now(), Join: &other}); err != nil {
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

// moveServer makes a running PostgreSQL use the address that the log tells drivers, if the node
// supports that.
func (s *Server) moveServer(ctx context.Context) error {
	if n, ok := s.node.(interface {
		Move(ctx context.Context)
	}); ok {
		n.Move(ctx)
	}
	return nil
}
