package consensus_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/failover/consensus"
)

// A cluster is a number of nodes that are connected through memory, in fake time.
type cluster struct {
	t       *testing.T
	members map[string]*member
	wired   bool // the members use wires as transports
}

type member struct {
	*consensus.Node
	name, addr, dir string
	transport       *raft.InmemTransport
	wire            *wire
	isolated        bool
}

// A wire is a node's transport to the others. A test can see and drop every message on it.
type wire struct {
	*raft.InmemTransport
	mu   sync.Mutex
	lose func(to raft.ServerID, m *raft.AppendEntriesRequest) bool // guarded by mu; nil drops nothing
}

var errLost = errors.New("message dropped")

func (w *wire) AppendEntries(id raft.ServerID, addr raft.ServerAddress, m *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if w.loses(id, m) {
		return errLost
	}
	return w.InmemTransport.AppendEntries(id, addr, m, resp)
}

func (w *wire) AppendEntriesPipeline(id raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := w.InmemTransport.AppendEntriesPipeline(id, addr)
	return &pipeline{p, w, id}, err
}

type pipeline struct {
	raft.AppendPipeline
	wire *wire
	to   raft.ServerID
}

func (p *pipeline) AppendEntries(m *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if p.wire.loses(p.to, m) {
		return nil, errLost
	}
	return p.AppendPipeline.AppendEntries(m, resp)
}

func (w *wire) loses(to raft.ServerID, m *raft.AppendEntriesRequest) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.lose != nil && w.lose(to, m)
}

// intercept calls lose for every message from now on. If lose returns true, the message is
// dropped.
func (w *wire) intercept(lose func(to raft.ServerID, m *raft.AppendEntriesRequest) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lose = lose
}

// newCluster returns a cluster of the named voters. The first of them has created the cluster.
func newCluster(t *testing.T, names ...string) *cluster {
	t.Helper()
	return bootstrap(&cluster{t: t, members: map[string]*member{}}, names)
}

// newWiredCluster returns a cluster whose members use wires.
func newWiredCluster(t *testing.T, names ...string) *cluster {
	t.Helper()
	return bootstrap(&cluster{t: t, members: map[string]*member{}, wired: true}, names)
}

func bootstrap(c *cluster, names []string) *cluster {
	c.t.Helper()
	c.closeAtEnd()
	first := c.open(names[0])
	ok(c.t, first.Bootstrap(c.within(time.Minute), failover.Member{Name: names[0], Companion: first.addr, Witness: true}))
	for _, name := range names[1:] {
		m := c.open(name)
		ok(c.t, first.AddVoter(c.within(time.Minute), name, m.addr))
	}
	c.agree(c.awaitLeader())
	return c
}

func (c *cluster) closeAtEnd() {
	c.t.Cleanup(func() {
		for _, m := range c.members {
			ok(c.t, m.Close())
		}
	})
}

// open opens a node at its own address. It can be called again after the node was closed.
func (c *cluster) open(name string) *member {
	c.t.Helper()
	return c.openAt(name, name+":7101")
}

func (c *cluster) openAt(name, addr string) *member {
	c.t.Helper()
	if before := c.members[name]; before != nil {
		return c.openIn(before.dir, name, addr)
	}
	return c.openIn(filepath.Join(c.t.TempDir(), name), name, addr)
}

func (c *cluster) openIn(dir, name, addr string) *member {
	c.t.Helper()
	m := &member{name: name, addr: addr, dir: dir}
	_, m.transport = raft.NewInmemTransportWithTimeout(raft.ServerAddress(addr), time.Second)
	m.wire = &wire{InmemTransport: m.transport}
	var way raft.Transport = m.transport
	if c.wired {
		way = m.wire
	}
	var err error
	m.Node, err = consensus.Open(consensus.Config{Name: name, Dir: m.dir, Transport: way})
	ok(c.t, err)
	c.members[name] = m
	c.connect()
	return m
}

// connect connects all nodes that are not isolated.
func (c *cluster) connect() {
	for _, a := range c.members {
		for _, b := range c.members {
			if a != b && !a.isolated && !b.isolated {
				a.transport.Connect(raft.ServerAddress(b.addr), b.transport)
			}
		}
	}
}

// cut disconnects a node from all others, in both directions.
func (c *cluster) cut(m *member) {
	m.isolated = true
	m.transport.DisconnectAll()
	for _, other := range c.members {
		other.transport.Disconnect(raft.ServerAddress(m.addr))
	}
	time.Sleep(time.Millisecond) // a message sent at this instant would count as an answer to a later call
}

// heal undoes cut.
func (c *cluster) heal(m *member) {
	m.isolated = false
	c.connect()
}

// awaitLeader waits until one of the connected nodes is the verified leader and the other connected
// nodes know it.
func (c *cluster) awaitLeader() *member {
	c.t.Helper()
	var leader *member
	c.await("a leader that all follow", func() bool {
		for _, m := range c.members {
			if name, _ := m.Leader(); !m.isolated && name == m.name && m.Verify(c.within(time.Second)) == nil {
				leader = m
			}
		}
		return leader != nil && c.every(func(m *member) bool { name, addr := m.Leader(); return name == leader.name && addr == leader.addr })
	})
	return leader
}

// every reports whether a condition holds for all connected nodes.
func (c *cluster) every(so func(*member) bool) bool {
	for _, m := range c.members {
		if !m.isolated && !so(m) {
			return false
		}
	}
	return true
}

// agree lets the leader commit a command, and waits until all connected nodes have it.
func (c *cluster) agree(leader *member) {
	c.t.Helper()
	number := highest(leader.State()) + 1
	ok(c.t, leader.Propose(c.within(time.Minute), numbered(number)))
	c.await(fmt.Sprintf("number %d on all nodes", number), func() bool {
		return c.every(func(m *member) bool { return highest(m.State()) == number })
	})
}

// wantSpread checks that all nodes get a command within a time after the leader has committed it.
func (c *cluster) wantSpread(number int, within time.Duration) {
	c.t.Helper()
	committed := time.Now()
	c.await(fmt.Sprintf("number %d on all nodes", number), func() bool {
		return c.every(func(m *member) bool { return has(m.State(), number) })
	})
	if took := time.Since(committed); took > within {
		c.t.Errorf("the followers had the command %v after the leader, want %v at most", took, within)
	}
}

// wantDecision checks that the leader can commit commands again, at most 2 s after the time in
// begun.
func (c *cluster) wantDecision(leader *member, number int, begun time.Time) {
	c.t.Helper()
	for leader.Propose(c.within(time.Minute), numbered(number)) != nil {
		time.Sleep(10 * time.Millisecond)
	}
	if took := time.Since(begun); took > 2*time.Second {
		c.t.Errorf("nothing was committed for %v, want 2 s at most", took)
	}
}

// await waits for a condition, in fake time.
func (c *cluster) await(what string, condition func() bool) {
	c.t.Helper()
	for range 6000 {
		if condition() {
			return
		}
		time.Sleep(10 * time.Millisecond)
		synctest.Wait()
	}
	c.t.Fatalf("no %s within a minute", what)
}

func (c *cluster) within(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeoutCause(context.Background(), d, errTimeout)
	c.t.Cleanup(cancel)
	return ctx
}

var errTimeout = errors.New("the test's timeout has ended")

// others returns all nodes but m.
func (c *cluster) others(m *member) []*member {
	var others []*member
	for _, name := range []string{"n1", "n2", "n3", "n4", "n5"} {
		if other := c.members[name]; other != nil && other != m {
			others = append(others, other)
		}
	}
	return others
}

// numbered returns a command that stores its number in the state.
func numbered(n int) failover.Command {
	return failover.Command{Join: &failover.Member{
		Name: fmt.Sprintf("number%d", n), Companion: fmt.Sprintf("companion:%d", n), Postgres: fmt.Sprintf("postgres:%d", n), Priority: n,
	}}
}

// highest returns the highest number in a state.
func highest(s *failover.State) int {
	n := 0
	for _, m := range s.Members {
		n = max(n, m.Priority)
	}
	return n
}

func has(s *failover.State, number int) bool {
	return slices.ContainsFunc(s.Members, func(m failover.Member) bool { return m.Priority == number })
}

// refused returns a command that every state refuses.
func refused() failover.Command { return failover.Command{Cancel: "there is none"} }

func ok(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// wantError checks that err matches target.
func wantError(t *testing.T, call string, err, target error) {
	t.Helper()
	if !errors.Is(err, target) {
		t.Errorf("%s = %v, want %v", call, err, target)
	}
}
