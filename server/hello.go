package server

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/server/api"
)

// A hello is a companion's description of itself. Companions exchange it without a leader: to
// create a cluster together, and to find each other at new addresses.
type hello struct {
	Self    failover.Member `json:"self"`    // as configured
	Run     uint64          `json:"run"`     // identifies the process
	Cluster uint64          `json:"cluster"` // ID of its log; 0 if it belongs to no cluster

	HasData bool `json:"has_data"`
	Replica bool `json:"replica"` // the data is that of a replica
	Backup  bool `json:"backup"`  // the data is a restored backup

	Alone  bool   `json:"alone"`  // it has neither peers nor join, so it creates a cluster by itself
	Peers  bool   `json:"peers"`  // it has peers, so it takes part in the choice of a founder
	Ballot uint64 `json:"ballot"` // identifies its offer to be the founder; 0 if it makes none
	Backs  uint64 `json:"backs"`  // the Ballot that it supports; 0 for none

	Format failover.Format `json:"format,omitempty"` // of the log that it knows
}

// An answer is the result of a greeting.
type answer struct {
	hello // zero if err is set

	addr string
	err  error
}

// isOlder reports whether the companion runs a release that knows no greetings.
func (a answer) isOlder() bool { return errors.Is(a.err, &api.Error{Code: codeOlder}) }

var errNoAnswer = fmt.Errorf("no answer within %v", callBudget)

// A raftNode is what *consensus.Node offers beyond [Membership].
type raftNode interface {
	ClusterID() uint64
	Claimed() <-chan struct{}
	Servers() []consensus.Server
	Locate(name, addr string)
	SetAddress(ctx context.Context, name, addr string) error
}

// clusterID returns the ID of this companion's log; 0 if it belongs to no cluster.
func (s *Server) clusterID() uint64 {
	if r, ok := s.log.(raftNode); ok {
		return r.ClusterID()
	}
	if s.log.Fresh() {
		return 0
	}
	return 1
}

// servers returns the nodes of the Raft cluster. Unlike the members in the state, they are known
// without a leader.
func (s *Server) servers() []consensus.Server {
	if r, ok := s.log.(raftNode); ok {
		return r.Servers()
	}
	return nil
}

// isAlone reports whether this companion is the only one of its cluster.
func (s *Server) isAlone() bool {
	servers := s.servers()
	return len(servers) == 1 && servers[0].Name == s.cfg.Self.Name
}

// describe returns this companion's hello.
func (s *Server) describe() hello {
	h := hello{
		Self: s.cfg.Self, Run: s.run, Cluster: s.clusterID(), HasData: !s.cfg.Self.Witness && s.node.HasData(), Replica: isReplica(s.cfg.dataDir),
		Alone: len(s.cfg.Join)+len(s.cfg.Peers) == 0, Peers: len(s.cfg.Peers) > 0, Backup: mayBecomeCluster(s.cfg.dataDir),
	}
	h.Format = failover.CurrentFormat
	h.Ballot, h.Backs = s.founding.ballots()
	return h
}

// isReplica reports whether the server in a data directory starts as a standby.
func isReplica(dataDir string) bool {
	_, err := os.Stat(filepath.Join(dataDir, "standby.signal"))
	return dataDir != "" && err == nil
}

// handleHello answers a greeting. A caller that only asks sends the zero hello.
func (s *Server) handleHello(ctx context.Context, from hello) (hello, error) {
	if from.Cluster != 0 && s.checkCaller(ctx, from.Self) == nil {
		s.locate(ctx, from)
	}
	return s.describe(), nil
}

// greetAll exchanges hellos with all companions that this one knows of.
func (s *Server) greetAll(ctx context.Context) []answer {
	answers := s.askAll(ctx, s.describe(), nil)
	for _, a := range answers {
		s.locate(ctx, a.hello)
	}
	return answers
}

// askAll sends a hello to all addresses in the configuration and in the log at once, except this
// companion's own. If enough is not nil, askAll returns at the first answer for which it is true.
func (s *Server) askAll(ctx context.Context, h hello, enough func(answer) bool) []answer {
	addrs := slices.Concat(s.cfg.Join, s.cfg.Peers)
	for _, server := range s.servers() {
		if server.Name != s.cfg.Self.Name {
			addrs = append(addrs, server.Address)
		}
	}
	slices.Sort(addrs)
	addrs = slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == s.cfg.Self.Companion })
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make([]answer, len(addrs))
	var asking sync.WaitGroup
	for i, addr := range addrs {
		asking.Go(func() {
			if answers[i] = s.ask(ctx, addr, h); enough != nil && enough(answers[i]) {
				cancel()
			}
		})
	}
	asking.Wait()
	// The list may name this companion in another way, such as localhost for 127.0.0.1.
	return slices.DeleteFunc(answers, func(a answer) bool { return a.err == nil && a.Run == s.run })
}

func (s *Server) ask(ctx context.Context, addr string, h hello) answer {
	ctx, cancel := context.WithTimeoutCause(ctx, callBudget, errNoAnswer)
	defer cancel()
	var theirs hello
	if err := s.peers.call(ctx, addr, pathHello, h, &theirs); err != nil {
		return answer{addr: addr, err: err}
	}
	return answer{hello: theirs, addr: addr}
}
