package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/heliosdb/helios/failover"
)

// Config describes a node to open.
type Config struct {
	Name    string  // name of the member; never changes, at most 255 bytes, without "@"
	Dir     string  // directory of the log; created if necessary, with access only for the owner
	Timings Timings // the zero value means the timings of "lan"
	Log     *slog.Logger

	// Exactly one of Stream and Transport is set, to reach the other nodes. Tests use Transport with
	// raft's in-memory transport.
	Stream    *StreamLayer
	Transport raft.Transport
}

// check returns an error if the config is invalid, and sets the defaults.
func (c *Config) check() error {
	if c.Name == "" || len(c.Name) > 255 || c.Dir == "" || (c.Stream == nil) == (c.Transport == nil) {
		return errors.New("consensus: a node needs a name, a directory, and either a stream layer or a transport")
	}
	if c.Timings == (Timings{}) {
		c.Timings, _ = TimingsOf("")
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return nil
}

// raft returns raft's own configuration.
func (c *Config) raft(log hclog.Logger) *raft.Config {
	r := raft.DefaultConfig()
	r.LocalID = raft.ServerID(c.Name)
	r.HeartbeatTimeout, r.ElectionTimeout, r.LeaderLeaseTimeout = c.Timings.Heartbeat, c.Timings.Election, c.Timings.LeaderLease
	r.CommitTimeout = raftCommitInterval
	r.SnapshotThreshold, r.TrailingLogs = snapshotEntries, trailingEntries
	r.ShutdownOnRemove = false // a removed node keeps showing its last state, and may be added again
	r.NoLegacyTelemetry = true
	r.Logger = log
	return r
}

// A Node is one companion's part of the Raft cluster. It is safe for concurrent use.
type Node struct {
	name      string
	timings   Timings
	log       *slog.Logger
	raft      *raft.Raft
	machine   *machine
	transport *transport
	stream    *StreamLayer // nil if Config.Transport is used
	store     *store
	identity  *identity

	leadership chan bool     // holds the newest value until it is received
	closing    chan struct{} // closed by Close
	running    sync.WaitGroup

	resignedTerm atomic.Uint64 // see resign.go
	resignation  chan struct{} // an element tells watchLeadership that resignedTerm was set

	timingLock  sync.Mutex
	timingState timingState // guarded by timingLock

	mu     sync.Mutex
	closed bool           // guarded by mu
	calls  sync.WaitGroup // calls that raft has not answered; no call is added after Close has begun
}

// Open opens the node in c.Dir. A member of a cluster takes part in the cluster at once. A new
// node waits until the leader adds it or Bootstrap is called. If Open fails, it closes the stream
// layer.
func Open(c Config) (n *Node, err error) {
	defer func() {
		if err != nil && c.Stream != nil {
			_ = c.Stream.Close() // it may already be closed
		}
	}()
	if err := c.check(); err != nil {
		return nil, err
	}
	log := newRaftLog(c.Log)
	store, err := openStore(c.Dir, log)
	if err != nil {
		return nil, fmt.Errorf("consensus: %w", err)
	}
	if n, err = start(c, store, log); err != nil {
		return nil, errors.Join(fmt.Errorf("consensus: %w", err), store.Close())
	}
	return n, nil
}

// idleStreams is the number of idle streams that are kept to each other node.
const idleStreams = 3

// start starts the node on an open store.
func start(c Config, store *store, log hclog.Logger) (*Node, error) {
	self, err := loadIdentity(c.Name, store)
	if err != nil {
		return nil, err
	}
	n := &Node{
		name: c.Name, timings: c.Timings, log: c.Log, machine: newMachine(), stream: c.Stream, store: store,
		identity:   self,
		leadership: make(chan bool, 1), closing: make(chan struct{}), resignation: make(chan struct{}, 1),
	}
	inner := c.Transport
	if c.Stream != nil {
		c.Stream.self = n.identity
		inner = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: c.Stream, MaxPool: idleStreams, Timeout: c.Timings.rpcTimeout(), Logger: log,
		})
	}
	n.transport = newTransport(inner, c.Stream != nil, n)
	n.raft, err = raft.NewRaft(c.raft(log), n.machine, store.logs, store.bolt, store.snapshots, n.transport)
	if err != nil {
		return nil, errors.Join(err, n.transport.Close())
	}
	n.transport.raft.Store(n.raft)
	if n.transport.relayed != nil {
		n.running.Go(n.transport.relayRequests)
	}
	n.running.Go(n.watchLeadership)
	return n, nil
}

// Close stops the node. A leader should call [Node.Transfer] first, or the others must wait for an
// election. When Close returns, no goroutine of the node is running.
func (n *Node) Close() error {
	n.mu.Lock()
	if n.closed {
		n.mu.Unlock()
		return nil
	}
	n.closed = true
	n.mu.Unlock()
	// Wait for pending calls before the shutdown of raft, because raft may not answer them
	// afterwards. A running raft answers every call, at the latest when it is no longer the leader.
	n.calls.Wait()
	close(n.closing)
	err := n.raft.Shutdown().Error() // also closes the transport and the stream layer
	n.running.Wait()
	if n.stream != nil {
		n.stream.wait()
	}
	close(n.leadership)
	return errors.Join(err, n.store.Close())
}

// State returns the state of the log, as far as this node knows. It is never nil.
func (n *Node) State() *failover.State { return n.machine.newest.Load().state }

// Watch returns the newest state, and a channel that is closed when there is a newer one.
func (n *Node) Watch() (*failover.State, <-chan struct{}) {
	v := n.machine.newest.Load()
	return v.state, v.replaced
}

// Leader returns the name of the leader and the address of its companion, as far as this node
// knows; "" if there is none.
func (n *Node) Leader() (name, addr string) {
	a, id := n.raft.LeaderWithID()
	if string(id) == n.name && n.hasResigned(n.Term()) {
		return "", ""
	}
	return string(id), string(a)
}

// Term returns the newest Raft term that this node knows.
func (n *Node) Term() uint64 { return n.raft.CurrentTerm() }

// Progress is how far a node is in the log.
type Progress struct {
	Committed   uint64        // index of the last entry known to be committed
	Applied     uint64        // index of the last entry passed to the state machine
	LastContact time.Duration // time since the last message of the leader; 0 at the leader, and before the first message
}

// Progress returns how far this node is in the log.
func (n *Node) Progress() Progress {
	p := Progress{Committed: n.raft.CommitIndex(), Applied: n.raft.AppliedIndex()}
	if last := n.raft.LastContact(); n.raft.State() != raft.Leader && !last.IsZero() {
		p.LastContact = time.Since(last)
	}
	return p
}

// LeaderTerm returns the term in which this node leads; 0 if it does not lead. [Node.Term] may
// already return the term of another leader.
func (n *Node) LeaderTerm() uint64 {
	// Raft stops being the leader before it adopts a newer term (requestVote and appendEntries in
	// its raft.go). So if the term is the same before and after the check of the state, this node
	// leads in that term.
	for {
		term := n.raft.CurrentTerm()
		switch {
		case n.raft.State() != raft.Leader:
			return 0
		case n.raft.CurrentTerm() == term:
			return term
		}
	}
}

// Leadership reports changes of this node's leadership. The channel holds only the newest value.
// So the receiver may get true twice in a row: the node has lost the leadership and won it again,
// in a newer term. When true is sent, [Node.State] contains everything that was committed under
// earlier leaders. Close closes the channel.
func (n *Node) Leadership() <-chan bool { return n.leadership }

// watchLeadership publishes the leadership until the node is closed.
func (n *Node) watchLeadership() {
	stop := func() {}
	defer func() { stop() }()
	for leads := false; ; {
		select {
		case <-n.closing:
			return
		case <-n.resignation:
			if leads && n.hasResigned(n.Term()) {
				leads = false
				n.publish(leads)
			}
		case won := <-n.raft.LeaderCh():
			stop()
			n.updateTimings(func(t *timingState) { t.leads = won })
			if won {
				n.identity.settle()
				stop = n.startPulse()
			}
			if won = won && n.catchUp(); !won && !leads {
				continue
			}
			leads = won
			n.publish(leads)
		}
	}
}

// updateTimings changes the timing state, and adapts raft's timeouts to it.
func (n *Node) updateTimings(change func(*timingState)) {
	n.timingLock.Lock()
	defer n.timingLock.Unlock()
	before := n.timings.forState(n.timingState)
	change(&n.timingState)
	t := n.timings.forState(n.timingState)
	if t == before {
		return
	}
	c := n.raft.ReloadableConfig()
	c.HeartbeatTimeout, c.ElectionTimeout = t.Heartbeat, t.Election
	if err := n.raft.ReloadConfig(c); err != nil {
		n.log.Warn("could not change raft's timeouts", "node", n.name, "tempo", n.timingState, "error", err)
	}
}

// transferring reports whether leadership is being transferred. Raft accepts no entries then.
func (n *Node) transferring() bool {
	n.timingLock.Lock()
	defer n.timingLock.Unlock()
	return n.timingState.transfers > 0
}

// catchUp waits until this node has applied everything that was committed under earlier leaders.
// It returns false if the node loses the leadership meanwhile.
func (n *Node) catchUp() bool {
	for n.raft.State() == raft.Leader {
		err := n.call(context.Background(), func() error { return n.raft.Barrier(0).Error() })
		if err == nil {
			return true
		}
		// Try again: raft refuses the barrier during a transfer of leadership, and the transfer may fail.
		select {
		case <-n.closing:
			return false
		case <-time.After(n.timings.LeaderLease / 5):
		}
	}
	return false
}

// publish replaces the value in the channel. Only watchLeadership calls it.
func (n *Node) publish(leads bool) {
	n.log.Info("leadership changed", "node", n.name, "leads", leads, "term", n.Term())
	select {
	case <-n.leadership:
	default:
	}
	n.leadership <- leads
}

// call runs a call to raft, and waits for its result or the end of ctx. After the end of ctx the
// call continues in the background.
func (n *Node) call(ctx context.Context, do func() error) error {
	answer, err := n.begin(ctx, do)
	if err != nil {
		return err
	}
	select {
	case err := <-answer:
		return n.explain(err)
	case <-ctx.Done():
		return fmt.Errorf("consensus: %w", context.Cause(ctx))
	}
}

// begin starts a call to raft in the background.
func (n *Node) begin(ctx context.Context, do func() error) (<-chan error, error) {
	if ctx.Err() != nil {
		return nil, fmt.Errorf("consensus: %w", context.Cause(ctx))
	}
	if n.hasResigned(n.Term()) { // raft would carry out the call when the disk is back, however late that is
		return nil, n.explain(raft.ErrNotLeader)
	}
	answer := make(chan error, 1)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nil, fmt.Errorf("consensus: %w", ErrClosed)
	}
	n.calls.Go(func() { answer <- do() })
	return answer, nil
}
