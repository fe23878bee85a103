package consensus

import (
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/heliosdb/helios/internal/wait"
)

// A transport wraps raft's transport. It records which voters follow the leader. Raft's own
// verification also counts non-voters, so it can succeed on a leader that is cut off from all other
// voters. The transport also repeats heartbeats that were not answered.
type transport struct {
	raft.Transport
	prevote           raft.WithPreVote
	target            func(raft.ServerID, raft.ServerAddress) raft.ServerAddress
	heartbeatInterval time.Duration             // time between two heartbeats
	raft              atomic.Pointer[raft.Raft] // nil until the transport's raft node is created
	closing           <-chan struct{}           // closed when the node is closed

	transferring func() bool // reports whether leadership is being transferred
	hasResigned  func(term uint64) bool

	self    *identity
	relayed chan raft.RPC // requests that relayRequests passes to raft; nil if the node was no newcomer at its start
	book    addressBook
	log     *raftLog // repeats warnings only rarely

	mu         sync.Mutex
	acks       map[raft.ServerID]ack
	acked      chan struct{}            // closed at the next ack of any node
	silent     map[raft.ServerID]uint64 // nodes that did not answer the last heartbeat, with the term of that heartbeat
	returned   bool                     // a silent node has answered again
	incomplete map[raft.ServerID]bool   // nodes that may not have received a message
}

// An ack shows that a node has followed the leader of a term: it has answered a message of that
// leader. The field sent is the time at which the leader sent this message.
type ack struct {
	sent time.Time
	term uint64
}

// newTransport wraps inner for n. If named is true, inner needs the name of the receiver in each
// address.
func newTransport(inner raft.Transport, named bool, n *Node) *transport {
	t := &transport{
		Transport: inner, heartbeatInterval: n.timings.heartbeatInterval(), closing: n.closing, transferring: n.transferring, hasResigned: n.hasResigned,
		self: n.identity, log: newRaftLog(n.log),
		acks: map[raft.ServerID]ack{}, acked: make(chan struct{}),
		silent: map[raft.ServerID]uint64{}, incomplete: map[raft.ServerID]bool{},
	}
	t.prevote, _ = inner.(raft.WithPreVote)
	t.target = t.book.find
	if named {
		t.target = func(id raft.ServerID, addr raft.ServerAddress) raft.ServerAddress {
			return target(id, t.book.find(id, addr))
		}
	}
	if t.self.isNewcomer() {
		t.relayed = make(chan raft.RPC)
	}
	return t
}

// AppendEntries sends a heartbeat or entries.
//
// An unanswered heartbeat is repeated: a few times after firstRetryPause, then at the heartbeat
// interval. Entries wait while a node does not answer heartbeats. Raft's own retries would find a
// returning node late, because their pauses grow to seconds while the node is away.
func (t *transport) AppendEntries(id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if len(args.Entries) > 0 || args.PrevLogEntry > 0 || args.LeaderCommitIndex > 0 {
		if err := t.waitWhileSilent(id, addr, args.Term); err != nil {
			return err
		}
		err := t.append(id, addr, args, resp)
		if err != nil {
			t.noteLoss(id)
		}
		return err
	}
	for try := 1; ; try++ {
		err := t.append(id, addr, args, resp)
		t.noteHeartbeat(id, args.Term, err == nil)
		pause := firstRetryPause
		if try > idleStreams {
			pause = wait.Next(t.heartbeatInterval)
		}
		if err == nil || !t.waitToRetry(id, addr, args.Term, pause, nil) {
			return err
		}
	}
}

// firstRetryPause is the pause before the first idleStreams retries of a heartbeat. A heartbeat
// fails if it uses an idle stream that was closed, and its retry may use another closed stream.
const firstRetryPause = 10 * time.Millisecond

func (t *transport) append(id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if t.hasResigned(args.Term) {
		return errResigned
	}
	sent := time.Now()
	err := t.Transport.AppendEntries(id, t.target(id, addr), args, resp)
	if err == nil && resp.Success && resp.Term == args.Term {
		t.recordAck(id, ack{sent, args.Term})
	}
	return err
}

// waitWhileSilent waits while a node does not answer the heartbeats of a term. It does not wait
// during a transfer of leadership, which has a time limit.
func (t *transport) waitWhileSilent(id raft.ServerID, addr raft.ServerAddress, term uint64) error {
	for !t.transferring() {
		silent, heard := t.isSilent(id, term)
		if !silent {
			return nil
		}
		if !t.waitToRetry(id, addr, term, wait.Next(t.heartbeatInterval), heard) {
			return errSilent
		}
	}
	return nil
}

// errSilent says why entries are not sent to a node.
var errSilent = errors.New("it does not answer heartbeats")

// waitToRetry waits for the pause, or until heard is closed. It then reports whether a message of
// this term is still useful: this node still leads in that term, and the follower is still a
// member at that address.
func (t *transport) waitToRetry(id raft.ServerID, addr raft.ServerAddress, term uint64, pause time.Duration, heard <-chan struct{}) bool {
	next := time.NewTimer(pause)
	defer next.Stop()
	select {
	case <-t.closing:
		return false
	case <-heard:
	case <-next.C:
	}
	r := t.raft.Load()
	leadsInTerm := r != nil && r.State() == raft.Leader && r.CurrentTerm() == term
	return leadsInTerm &&
		slices.ContainsFunc(r.GetConfiguration().Configuration().Servers, func(s raft.Server) bool { return s.ID == id && s.Address == addr })
}

// noteHeartbeat records whether a node answered a heartbeat of a term.
func (t *transport) noteHeartbeat(id raft.ServerID, term uint64, answered bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !answered {
		t.silent[id] = term
	} else if t.silent[id] != 0 {
		delete(t.silent, id)
		t.returned = true
	}
}

// isSilent reports whether a node did not answer the last heartbeat of a term. The channel is
// closed at the next ack of any node.
func (t *transport) isSilent(id raft.ServerID, term uint64) (bool, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.silent[id] == term, t.acked
}

// noteLoss records that a message to a node may have been lost.
func (t *transport) noteLoss(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.incomplete[id] = true
}

// needsRepair reports whether a node that was silent answers again (back), and whether a node that
// answers may lack a message (lost).
func (t *transport) needsRepair() (back, lost bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id := range t.incomplete {
		lost = lost || t.silent[id] == 0
	}
	return t.returned, lost
}

// noteRepair records that all missing entries are being sent again to all nodes that answer.
func (t *transport) noteRepair() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.returned = false
	for id := range t.incomplete {
		if t.silent[id] == 0 {
			delete(t.incomplete, id)
		}
	}
}

func (t *transport) recordAck(id raft.ServerID, a ack) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if a.sent.Before(t.acks[id].sent) {
		return
	}
	t.acks[id] = a
	close(t.acked)
	t.acked = make(chan struct{})
}

// hasMajority reports whether a majority of the voters in servers followed the leader of a term at
// a given time or later. self, the leader, always counts, unless it is "". The channel is closed when another ack
// arrives.
func (t *transport) hasMajority(servers []raft.Server, self raft.ServerID, term uint64, since time.Time) (bool, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	voters, following := 0, 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if a := t.acks[s.ID]; s.ID == self || (a.term == term && !a.sent.Before(since)) {
			following++
		}
	}
	return following > voters/2, t.acked
}

// AppendEntriesPipeline opens a stream of entries.
func (t *transport) AppendEntriesPipeline(id raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := t.Transport.AppendEntriesPipeline(id, t.target(id, addr))
	if err != nil {
		return nil, err
	}
	return &pipeline{p, func() { t.noteLoss(id) }}, nil
}

// A pipeline wraps raft's pipeline. After an error, raft closes the pipeline and does not report
// which messages were lost.
type pipeline struct {
	raft.AppendPipeline
	ended func()
}

// Close closes raft's pipeline.
func (p *pipeline) Close() error {
	p.ended()
	return p.AppendPipeline.Close()
}

// RequestVote asks for a vote.
func (t *transport) RequestVote(id raft.ServerID, addr raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	err := t.Transport.RequestVote(id, t.target(id, addr), args, resp)
	if err == nil && resp.Granted {
		resp.Granted = t.countsVote(id, args, resp)
	}
	return err
}

// RequestPreVote asks another node whether it would vote for this node.
func (t *transport) RequestPreVote(id raft.ServerID, addr raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.prevote.RequestPreVote(id, t.target(id, addr), args, resp)
}

// InstallSnapshot sends a snapshot.
func (t *transport) InstallSnapshot(id raft.ServerID, addr raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if err := t.waitWhileSilent(id, addr, args.Term); err != nil {
		return err
	}
	err := t.Transport.InstallSnapshot(id, t.target(id, addr), args, resp, data)
	if err != nil {
		t.noteLoss(id)
	}
	return err
}

// TimeoutNow tells the node to start an election at once, as a part of a transfer of leadership.
func (t *transport) TimeoutNow(id raft.ServerID, addr raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return t.Transport.TimeoutNow(id, t.target(id, addr), args, resp)
}

// Close closes raft's transport.
func (t *transport) Close() error {
	if inner, ok := t.Transport.(raft.WithClose); ok {
		return inner.Close()
	}
	return nil
}
