package consensus

import (
	"log/slog"
	"sync"

	"github.com/hashicorp/raft"
)

// A newcomer is a node that began with an empty log, and has not caught up with a leader yet. It may
// be a voter that has lost its disk. Raft assumes that a voter remembers its entries and its votes:
// otherwise the voter can help to elect a leader that lacks committed entries.
//
// So a newcomer marks its votes, and a candidate counts such a vote only if all voters would vote
// for the candidate. No voter has a better log then. A newcomer that is a candidate itself follows
// the same rule. Newcomers cannot simply abstain: a cluster of two voters would never elect a leader
// again.

// newcomerTag is the value of the field Peers in the answers of a newcomer to requests for votes.
// Raft itself uses that field only before version 2 of its protocol (requestVote in its raft.go).
// Answers to pre-votes have no such field, and do not need one, because they elect no leader.
const newcomerTag = "newcomer"

// newcomerKey is the key in bolt whose value is 1 while the node is a newcomer.
var newcomerKey = []byte("helios newcomer")

// loadIdentity returns the identity of the node in a store. It makes a node without a log a newcomer.
func loadIdentity(name string, s *store) (*identity, error) {
	cluster, err := s.cluster()
	if err != nil {
		return nil, err
	}
	flag, err := s.bolt.GetUint64(newcomerKey)
	if err != nil {
		return nil, err
	}
	used, err := raft.HasExistingState(s.logs, s.bolt, s.snapshots)
	if err != nil {
		return nil, err
	}
	i := &identity{name: name, store: s, cluster: cluster, newcomer: flag == 1, claimed: make(chan struct{})}
	if used || i.newcomer {
		return i, nil
	}
	if cluster != 0 { // the creation of a cluster was interrupted
		if err := s.setCluster(0); err != nil {
			return nil, err
		}
	}
	i.cluster, i.newcomer = 0, true
	return i, s.bolt.SetUint64(newcomerKey, 1)
}

func (i *identity) isNewcomer() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.newcomer
}

// settle records that the node has all committed entries. If that cannot be stored, the node stays a
// newcomer until the next call.
func (i *identity) settle() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.newcomer {
		i.newcomer = i.store.bolt.SetUint64(newcomerKey, 0) != nil
	}
}

// Consumer returns the requests of other nodes.
func (t *transport) Consumer() <-chan raft.RPC {
	if t.relayed != nil {
		return t.relayed
	}
	return t.Transport.Consumer()
}

// relayRequests passes the requests of other nodes to raft until the node is closed. While the node
// is a newcomer, it also looks at the answers.
func (t *transport) relayRequests() {
	requests := t.Transport.Consumer()
	for {
		select {
		case <-t.closing:
			return
		case rpc := <-requests:
			t.relay(rpc)
		}
	}
}

func (t *transport) relay(rpc raft.RPC) {
	caller, answered := rpc.RespChan, make(chan raft.RPCResponse, 1)
	newcomer := t.self.isNewcomer()
	if newcomer {
		rpc.RespChan = answered
	}
	select {
	case t.relayed <- rpc:
	case <-t.closing:
		return
	}
	if !newcomer {
		return
	}
	select {
	case answer := <-answered:
		t.noteAnswer(rpc.Command, answer)
		caller <- answer // the channels of raft's transports have room for one answer
	case <-t.closing:
	}
}

// noteAnswer marks a vote of a newcomer, and notices when the newcomer has caught up.
func (t *transport) noteAnswer(request any, answer raft.RPCResponse) {
	switch resp := answer.Response.(type) {
	case *raft.RequestVoteResponse:
		resp.Peers = []byte(newcomerTag)
	case *raft.AppendEntriesResponse:
		req, ok := request.(*raft.AppendEntriesRequest)
		accepted := ok && resp.Success
		if accepted && req.LeaderCommitIndex > 0 && req.PrevLogEntry+uint64(len(req.Entries)) >= req.LeaderCommitIndex {
			t.self.settle()
		}
	}
}

// countsVote reports whether the vote that a node has granted may be counted.
func (t *transport) countsVote(voter raft.ServerID, req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) bool {
	if string(resp.Peers) != newcomerTag && !t.self.isNewcomer() {
		return true
	}
	r := t.raft.Load()
	if r == nil {
		return false
	}
	var asking sync.WaitGroup
	servers := r.GetConfiguration().Configuration().Servers
	objections := make(chan struct{}, len(servers))
	for _, s := range servers {
		if s.Suffrage != raft.Voter || s.ID == voter || string(s.ID) == t.self.name {
			continue
		}
		asking.Go(func() {
			var would raft.RequestPreVoteResponse
			ask := raft.RequestPreVoteRequest{RPCHeader: req.RPCHeader, Term: req.Term, LastLogIndex: req.LastLogIndex, LastLogTerm: req.LastLogTerm}
			if err := t.RequestPreVote(s.ID, s.Address, &ask, &would); err != nil || !would.Granted {
				objections <- struct{}{}
			}
		})
	}
	asking.Wait()
	if len(objections) > 0 {
		t.log.logRarely(slog.LevelWarn, "a vote does not count: a companion has lost its log, so every voter must agree", []any{"voter", voter})
	}
	return len(objections) == 0
}
