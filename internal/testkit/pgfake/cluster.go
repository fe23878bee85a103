package pgfake

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/wal"
)

// A Cluster is a scripted primary with its replicas.
type Cluster struct {
	Latency      time.Duration // duration of a network round trip on an open connection
	DialLatency  time.Duration // duration of connecting: TCP, startup and authentication together
	WALPerCommit wal.LSN       // WAL bytes that each writing commit adds; default 0x100
	SystemID     uint64        // default: a number that no other cluster of this process has
	Version      string        // server_version; default 15.18; 13.x does not report in_hot_standby
	SyncCommit   string        // synchronous_commit of new connections; default "on"
	SyncStandbys string        // synchronous_standby_names of new connections

	RoleSetsSyncCommit bool        // whether another role has its own default for synchronous_commit
	TellsDatabase      atomic.Bool // whether probes get the name and the OID of the database; it may change at any time

	running sync.WaitGroup // every goroutine that serves a connection

	mu       sync.Mutex
	nodes    []*Node // all nodes, in order; the slice never changes
	closed   bool
	conns    int // number of connections opened so far
	history  wal.History
	xids     uint64                  // the last transaction ID that was assigned
	commits  map[uint64]wal.Position // end of each commit record, by transaction ID
	handlers []func(Query) (Reply, bool)
	log      []*Entry
}

// An Entry is a statement that a node was told to execute.
type Entry struct {
	Node  string
	Conn  int       // number of the connection in the cluster, from 1
	SQL   string    // without comments and superfluous white space
	Error string    // SQLSTATE of its error, or "" if it succeeded
	At    time.Time // when its execution began
}

// clusters is the number of clusters that were created.
var clusters atomic.Uint64

// firstXID is the first transaction ID of a cluster.
const firstXID = 701

// NewCluster returns a cluster of n nodes named n1, n2, …. n1 is the primary on timeline 1 at LSN
// 0/1000000, and the others follow it without delay. No goroutine runs before a node is dialed.
func NewCluster(n int) *Cluster {
	c := &Cluster{
		commits: make(map[uint64]wal.Position), xids: firstXID - 1,
		WALPerCommit: 0x100, SystemID: 7000000000000000000 + clusters.Add(1), Version: "15.18", SyncCommit: "on",
	}
	const start = wal.LSN(0x1000000)
	for i := range n {
		node := &Node{
			Name: fmt.Sprintf("n%d", i+1), cluster: c, primary: i == 0, timeline: 1,
			insert: start, flush: start, replay: start, changed: make(chan struct{}),
			started: startOf(i), latency: -1, sessions: make(map[*session]bool),
		}
		c.nodes = append(c.nodes, node)
	}
	return c
}

// startOf returns the start time for a server. The result depends on the node's number i, so that
// two nodes never have the same start time.
func startOf(i int) time.Time { return time.Now().Add(time.Duration(i) * time.Microsecond) }

// Close kills every connection and waits until all goroutines of the cluster have ended.
func (c *Cluster) Close() error {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	for _, n := range c.nodes {
		n.Kill()
		n.Heal()
	}
	c.running.Wait()
	return nil
}

// Nodes returns all nodes in order.
func (c *Cluster) Nodes() []*Node { return slices.Clone(c.nodes) }

// Node returns node number i, counted from 1 as in its name.
func (c *Cluster) Node(i int) *Node { return c.nodes[i-1] }

// Primary returns the primary with the highest timeline, or nil if there is none.
func (c *Cluster) Primary() *Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.primaryLocked()
}

func (c *Cluster) primaryLocked() *Node {
	var best *Node
	for _, n := range c.nodes {
		if n.primary && (best == nil || n.timeline > best.timeline) {
			best = n
		}
	}
	return best
}

// Dial connects to the node in the address, such as n1:5432. It can be used as
// pgconn.Config.DialFunc.
func (c *Cluster) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	for _, n := range c.nodes {
		if n.Name == host {
			return n.Dial(ctx, network, address)
		}
	}
	return nil, &net.OpError{Op: "dial", Net: network, Addr: addr(address), Err: &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}}
}

// Lookup returns the name itself, without DNS. It can be used as pgconn.Config.LookupFunc.
func (c *Cluster) Lookup(_ context.Context, host string) ([]string, error) {
	return []string{host}, nil
}

// HandleFunc adds a handler that answers statements on every node. Its replies have priority over
// those registered with Handle. f returns false for a statement that it does not answer. f is
// called when a statement is executed. In the extended protocol it is also called when the
// statement is parsed, to find the columns of the reply. No lock is held, so f may call methods of
// the cluster.
func (c *Cluster) HandleFunc(f func(n *Node, sql string) (Reply, bool)) {
	c.HandleQuery(func(q Query) (Reply, bool) { return f(q.Node, q.SQL) })
}

// HandleQuery is like HandleFunc, for handlers that need the arguments or the connection. The
// handler that was added last is called first.
func (c *Cluster) HandleQuery(f func(Query) (Reply, bool)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.handlers = append(slices.Clone(c.handlers), f)
}

// Handle registers a reply on every node; see [Node.Handle].
func (c *Cluster) Handle(pattern string, r Reply) {
	for _, n := range c.nodes {
		n.Handle(pattern, r)
	}
}

// Log returns the statements of all nodes in order.
func (c *Cluster) Log() []Entry {
	c.mu.Lock()
	defer c.mu.Unlock()
	entries := make([]Entry, len(c.log))
	for i, e := range c.log {
		entries[i] = *e
	}
	return entries
}

// ResetLog clears the log and sets the counters of all nodes to zero, except Open.
func (c *Cluster) ResetLog() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.log = nil
	for _, n := range c.nodes {
		n.counters = Counters{Open: n.counters.Open}
	}
}

// History returns the timelines that Promote has begun.
func (c *Cluster) History() wal.History {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.history
}

// Promote makes n a primary on a new timeline, and returns the LSN at which the timeline begins.
// Connections stay open, and report the changed parameters with their next response. A replica
// follows n if it is up and has not replayed WAL after that LSN. The old primary does not change:
// kill it, or the cluster has two primaries.
func (c *Cluster) Promote(n *Node) wal.LSN {
	c.mu.Lock()
	defer c.mu.Unlock()
	n.caughtUpLocked()
	var highest wal.Timeline
	for _, other := range c.nodes {
		highest = max(highest, other.timeline)
	}
	n.primary, n.timeline, n.insert, n.flush = true, highest+1, n.replay, n.replay
	n.promoted = true
	c.history = c.history.With(wal.Switch{Timeline: n.timeline, LSN: n.replay})
	for _, other := range c.nodes {
		other.caughtUpLocked()
		if !other.primary && !other.down && other.replay <= n.replay {
			other.timeline = n.timeline
			other.followLocked(n.flush)
		}
	}
	return n.replay
}
