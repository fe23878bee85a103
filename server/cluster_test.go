package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/internal/testkit/memnet"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

var quiet = slog.New(slog.DiscardHandler)

// A fakeNode replaces a node's agent and PostgreSQL. It carries out assignments without delay.
type fakeNode struct {
	name  string
	began time.Time

	mu         sync.Mutex
	changed    chan struct{}
	as         failover.Assignment
	promised   failover.Epoch
	promotedIn failover.Epoch // the newest epoch in which this node was promoted
	primary    bool
	down       bool
	timeline   wal.Timeline
	lsn        wal.LSN
	lease      time.Duration // end of the lease, by Clock
	leases     int           // number of leases granted
	promotes   int

	former      bool // the node has the data from before a major upgrade
	staysDown   bool // an assignment does not start the server
	formerFault error
}

func newFakeNode(name string) *fakeNode {
	return &fakeNode{name: name, began: time.Now().Add(-time.Hour), changed: make(chan struct{}), timeline: 1, lsn: 0x5000}
}

func (n *fakeNode) Clock() time.Duration { return time.Since(n.began) }

func (n *fakeNode) Run(ctx context.Context) error { <-ctx.Done(); return context.Cause(ctx) }

func (n *fakeNode) Report() failover.Report {
	n.mu.Lock()
	defer n.mu.Unlock()
	r := failover.Report{
		Node: n.name, Term: n.as.Term, Epoch: max(n.as.Epoch, n.promotedIn), SystemID: 7, Postgres: failover.ServerUp,
		Primary: n.primary, Timeline: n.timeline, LSN: n.lsn, ReplayLSN: n.lsn, StartedAt: n.began,
	}
	// Like an agent, the node counts as primary from its promotion on, even before an assignment
	// names it.
	mine := n.as.Primary.Name == n.name || n.promotedIn > n.as.Epoch || (n.promotedIn == n.as.Epoch && n.as.Primary.Name == "")
	switch {
	case n.down:
		r.Postgres, r.GivesBack = failover.ServerDown, mine
	case mine && n.primary && n.promised <= n.as.Epoch:
		r.WantsLease = true
	case n.as.Primary.Name != "":
		r.Streaming = true
	}
	return r
}

func (n *fakeNode) Picture() failover.Report { return n.Report() }

func (n *fakeNode) Changed() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.changed
}

// crash ends the node's PostgreSQL server. The node reports this at once.
func (n *fakeNode) crash() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.down = true
	n.notify()
}

// notify makes the node report at once. The caller holds mu.
func (n *fakeNode) notify() {
	close(n.changed)
	n.changed = make(chan struct{})
}

func (n *fakeNode) Assign(as failover.Assignment, sent time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if as.Term < n.as.Term || as.Epoch < n.promised {
		return
	}
	n.as = as
	if as.Lease > 0 && sent > 0 {
		n.lease = sent + as.Lease
		n.leases++
	}
	if as.Phase == failover.PhaseReady && as.Primary.Name != n.name {
		n.primary, n.timeline, n.down = false, as.Timeline, n.staysDown
	}
}

func (n *fakeNode) Seal(_ context.Context, e failover.Epoch) failover.SealAnswer {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.promised = max(n.promised, e)
	return failover.SealAnswer{Epoch: e, Node: n.name, Sealed: failover.Sealed{
		Node: n.name, Position: wal.Position{Timeline: n.timeline, LSN: n.lsn}, ReplayLSN: n.lsn, Relayed: true,
	}}
}

func (n *fakeNode) Prepare(context.Context) error { return nil }

func (n *fakeNode) Stop(_ context.Context, e failover.Epoch) failover.Stopped {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.primary = false
	return failover.Stopped{Epoch: e, Position: wal.Position{Timeline: n.timeline, LSN: n.lsn}}
}

func (n *fakeNode) Promote(_ context.Context, p failover.Promote) failover.Promoted {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.down {
		return failover.Promoted{Epoch: p.Epoch, Err: "down"}
	}
	n.promotes++
	if !n.primary && p.Epoch > 1 {
		n.timeline++
	}
	n.primary = true
	n.promotedIn = p.Epoch
	n.notify()
	return failover.Promoted{Epoch: p.Epoch, Timeline: n.timeline, SwitchLSN: n.lsn}
}

func (n *fakeNode) HasData() bool { return true }

func (n *fakeNode) CloneFrom(context.Context, failover.Member) error { return nil }

func (n *fakeNode) Reinit(context.Context) error { return nil }

func (n *fakeNode) Found(context.Context) (failover.Found, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.primary = true
	return failover.Found{Node: n.name, SystemID: 7, Timeline: 1}, nil
}

func (n *fakeNode) Relay() *relay.Relay { return nil }
func (n *fakeNode) LeaseRemaining() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.lease - n.Clock()
}

func (n *fakeNode) isPrimary() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.primary
}

// A testCluster is a cluster of companions in one process, in fake time.
type testCluster struct {
	t       *testing.T
	net     *memnet.Net
	members map[string]*testCompanion
	token   string // API token of the companions that start() creates

	nonVoters map[string]bool   // names of the companions that start() gives nonvoter
	dirs      map[string]string // log directories of the companions that keep their log when they restart

	hosts resolver // where the companions listen, and where Raft finds them
	dns   resolver // where all other calls look for them

	late sync.Map // by address, the time until which Raft's messages to a companion are held back
}

// A raftConn is a connection of Raft to the companion at addr.
type raftConn struct {
	net.Conn
	c    *testCluster
	addr string
}

func (r raftConn) Write(p []byte) (int, error) {
	if until, ok := r.c.late.Load(r.addr); ok {
		time.Sleep(time.Until(until.(time.Time)))
	}
	return r.Conn.Write(p)
}

type testCompanion struct {
	*Server
	node *fakeNode
	log  *consensus.Node
	end  func()

	dir      string // of the log
	postgres net.Listener
}

func newTestCluster(t *testing.T, names ...string) *testCluster {
	t.Helper()
	c := &testCluster{t: t, net: memnet.New(), members: map[string]*testCompanion{}, nonVoters: map[string]bool{}, dirs: map[string]string{}}
	for _, name := range names {
		c.start(name, newFakeNode(name))
	}
	t.Cleanup(func() {
		for _, a := range c.members {
			a.end()
		}
	})
	return c
}

// readyCluster returns a cluster of n1, n2 and n3, when n1 is its primary.
func readyCluster(t *testing.T) *testCluster {
	t.Helper()
	c := newTestCluster(t, "n1", "n2", "n3")
	c.await("n1 is primary of three", c.ready("n3", "n1"))
	return c
}

// start starts a companion. The first one creates the cluster.
func (c *testCluster) start(name string, node *fakeNode, changes ...func(*Config)) *testCompanion {
	c.t.Helper()
	addr := name + ":7101"
	l := NewListeners(c.net.Listen(c.hosts.resolve(addr)), nil, quiet)
	dial := func(ctx context.Context, a string) (net.Conn, error) {
		conn, err := c.net.DialContext(ctx, "tcp", c.hosts.resolve(a))
		if err != nil {
			return nil, err
		}
		return raftConn{conn, c, a}, nil
	}
	dir := cmp.Or(c.dirs[name], filepath.Join(c.t.TempDir(), name))
	log, err := consensus.Open(consensus.Config{
		Name: name, Dir: dir, Log: quiet,
		Stream: consensus.NewStreamLayer(l.Raft(), consensus.Address(addr), dial),
	})
	must.OK(c.t, err)
	cfg := Config{
		Self:     failover.Member{Name: name, Companion: addr, Postgres: name + ":5432", NonVoter: c.nonVoters[name]},
		Settings: failover.DefaultSettings(), Interval: 500 * time.Millisecond,
		Dial: c.dial, Log: quiet, Insecure: true, CheckLease: atMostMinutes, Token: c.token,
	}
	for other := range c.members {
		cfg.Join = append(cfg.Join, other+":7101")
	}
	for _, change := range changes {
		change(&cfg)
	}
	postgres := c.net.Listen(c.hosts.resolve(name + ":5432"))
	a := &testCompanion{Server: New(cfg, l, log, node), node: node, log: log, dir: dir, postgres: postgres}
	ctx, stop := context.WithCancelCause(context.Background())
	var running, serving sync.WaitGroup
	running.Go(func() {
		if err := a.Run(ctx); !errors.Is(err, errOver) {
			c.t.Errorf("Run of %s: %v", name, err)
		}
	})
	serving.Go(func() { // accepts connections, like a running server
		for conn, err := postgres.Accept(); err == nil; conn, err = postgres.Accept() {
			conn.Close()
		}
	})
	c.t.Cleanup(func() {
		postgres.Close()
		serving.Wait()
	})
	a.end = sync.OnceFunc(func() {
		stop(errOver)
		running.Wait()
		if err := log.Close(); err != nil {
			c.t.Error(err)
		}
	})
	c.members[name] = a
	return a
}

func (c *testCluster) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return c.net.DialContext(ctx, network, c.dns.resolve(addr))
}

// A resolver replaces the names in some addresses, as DNS does. The zero value replaces none.
type resolver struct{ answers sync.Map }

func (r *resolver) resolve(addr string) string {
	if other, ok := r.answers.Load(addr); ok {
		return other.(string)
	}
	return addr
}

// point makes both addresses of a node resolve to ip.
func (r *resolver) point(name, ip string) {
	for _, port := range []string{":7101", ":5432"} {
		r.answers.Store(name+port, ip+port)
	}
}

var errOver = errors.New("the test is over")

// atMostMinutes is a Config.CheckLease that refuses leases of an hour or more.
func atMostMinutes(lease time.Duration) error {
	if lease >= time.Hour {
		return fmt.Errorf("lease: is %v; must be less than an hour", lease)
	}
	return nil
}

// order sends an order to a companion.
func (c *testCluster) order(at string, o api.Order) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	return c.members[at].Do(ctx, o)
}

// await waits until ok returns true, and returns how long that took in fake time.
func (c *testCluster) await(what string, ok func() bool) time.Duration {
	c.t.Helper()
	from := time.Now()
	for !ok() {
		if time.Since(from) > time.Minute {
			c.t.Fatalf("waited for a minute until %s; the log says %+v", what, c.members["n1"].State())
		}
		time.Sleep(time.Millisecond)
	}
	return time.Since(from)
}

// ready returns a condition for await. It is true when the given companion knows all members, and
// knows that the given primary is ready.
func (c *testCluster) ready(at, primary string) func() bool {
	return func() bool {
		s := c.members[at].State()
		return s.Phase == failover.PhaseReady && s.Primary == primary && len(s.Members) == len(c.members)
	}
}

func TestFailoverBeginsAtOnceAfterACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := readyCluster(t)
		c.await("n1 has leases", func() bool { return c.members["n1"].node.LeaseRemaining() > time.Second })
		time.Sleep(5 * time.Second) // by then the leadership has moved away from n1
		c.members["n1"].node.crash()
		took := c.await("another is primary", func() bool {
			b, _ := c.members["n2"].Bulletin()
			return b.Primary != "" && b.Primary != "n1"
		})
		if took > 10*time.Millisecond {
			t.Errorf("another node is primary %v after the crash, want at most 10ms", took)
		}
		// The answer to the first report after the promotion may contain no lease, because the
		// leader did not know yet that the new primary was ready.
		if took := c.await("the other has a lease", func() bool {
			now, _ := c.members["n2"].Bulletin()
			return c.members[now.Primary].node.LeaseRemaining() > 0
		}); took > 20*time.Millisecond {
			t.Errorf("the new primary has its lease after %v, want at most 20ms", took)
		}
		if left := c.members["n1"].node.LeaseRemaining(); left > 0 && c.members["n1"].node.isPrimary() {
			t.Errorf("n1 has a lease for another %v", left)
		}
	})
}

// Every companion shows the warnings for operators, as long as their cause lasts.
func TestWarningsReachEveryCompanion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := readyCluster(t)
		must.OK(t, c.order("n2", api.Order{Settings: &api.SettingsPatch{AutoFailover: new(false)}}))
		warned := func(name string) bool {
			b, _ := c.members[name].Bulletin()
			return len(b.Warnings) == 1 && strings.Contains(b.Warnings[0], "auto_failover is off")
		}
		silent := func(name string) bool {
			b, _ := c.members[name].Bulletin()
			return len(b.Warnings) == 0
		}
		for name := range c.members {
			c.await(name+" has no warning", func() bool { return silent(name) })
		}
		c.members["n1"].node.crash()
		for name := range c.members {
			c.await(name+" warns", func() bool { return warned(name) })
		}
		must.OK(t, c.order("n3", api.Order{Promote: "n2"}))
		for name := range c.members {
			c.await(name+" has no warning after the failover", func() bool { return silent(name) })
		}
	})
}

func TestPrimaryWithoutCompanionIsReplacedAfterItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := readyCluster(t)
		time.Sleep(5 * time.Second)
		c.members["n1"].end()
		from := time.Now()
		c.awaitSuccessor()
		lease := c.members["n1"].node.LeaseRemaining()
		if lease > 0 {
			t.Errorf("another node is primary while n1 has a lease for %v", lease)
		}
		if took := time.Since(from); took > 3*time.Second {
			t.Errorf("another node is primary %v after the companion ended, want the lease and at most 1s", took)
		}
	})
}

func TestEveryCompanionAcceptsASwitchover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := readyCluster(t)
		time.Sleep(3 * time.Second)
		for _, at := range []string{"n1", "n2", "n3"} {
			from := c.members[at].State().Primary
			to := map[string]string{"n1": "n2", "n2": "n3", "n3": "n1"}[from]
			if err := c.order(at, api.Order{Switchover: &api.Switchover{To: to}}); err != nil {
				t.Fatalf("switchover from %s to %s, ordered at %s: %v", from, to, at, err)
			}
			c.await(to+" is primary", c.ready("n2", to))
			time.Sleep(3 * time.Second)
		}
		err := c.order("n2", api.Order{Switchover: &api.Switchover{To: "n1"}})
		if refusal, ok := errors.AsType[*api.Error](err); !ok || refusal.Code != api.CodeRefused {
			t.Errorf("switchover to the primary: %v, want it refused", err)
		}
	})
}

// A follower learns later than the leader that a log entry is committed.
func TestEveryCompanionShowsTheEffectOfAnOrderWhenItIsDone(t *testing.T) {
	for name, tt := range map[string]struct {
		order api.Order
		shows func(*failover.State) bool
	}{
		"pause":       {api.Order{Pause: new(true)}, func(s *failover.State) bool { return s.Paused }},
		"resume":      {api.Order{Pause: new(false)}, func(s *failover.State) bool { return !s.Paused }},
		"settings":    {api.Order{Settings: &api.SettingsPatch{K: new(2)}}, func(s *failover.State) bool { return s.Settings.K == 2 }},
		"switchover":  {api.Order{Switchover: &api.Switchover{To: "n2"}}, func(s *failover.State) bool { return s.Primary == "n2" }},
		"promote":     {api.Order{Promote: "n3"}, func(s *failover.State) bool { return s.Primary == "n3" }},
		"maintenance": {api.Order{Maintenance: &api.Maintenance{Node: "n3", On: true}}, func(s *failover.State) bool { m, _ := s.Member("n3"); return m.Maintenance }},
		"remove":      {api.Order{Remove: "n2"}, func(s *failover.State) bool { _, ok := s.Member("n2"); return !ok }},
	} {
		t.Run(name, func(t *testing.T) {
			for _, at := range tier.Size([]string{"n3"}, []string{"n1", "n2", "n3"}) {
				if tt.order.Remove == at {
					continue
				}
				synctest.Test(t, func(t *testing.T) {
					c := readyCluster(t)
					time.Sleep(3 * time.Second)
					if name == "resume" {
						must.OK(t, c.order(at, api.Order{Pause: new(true)}))
						time.Sleep(time.Second)
					}
					err := c.order(at, tt.order)
					for errors.Is(err, &api.Error{Code: api.CodeNoLeader}) { // a leader that is to remove itself steps down first
						time.Sleep(100 * time.Millisecond)
						err = c.order(at, tt.order)
					}
					must.OK(t, err)
					if s := c.members[at].State(); !tt.shows(s) {
						t.Errorf("after the order %s was done, %s shows %+v", name, at, s)
					}
				})
			}
		})
	}
}

func TestLeaseThatConflictsWithTheConfigurationIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := readyCluster(t)
		order := func(lease time.Duration) error {
			return c.order("n2", api.Order{Settings: &api.SettingsPatch{Lease: new(api.Duration(lease))}})
		}
		err := order(time.Hour)
		if refusal, ok := errors.AsType[*api.Error](err); !ok || refusal.Code != api.CodeRefused || !strings.Contains(refusal.Message, "less than an hour") {
			t.Errorf("a lease of an hour: %v, want it refused with the reason", err)
		}
		if err := order(3 * time.Second); err != nil {
			t.Errorf("a lease of 3 s: %v", err)
		}
		if got := c.members["n1"].State().Settings.Lease; got != 3*time.Second {
			t.Errorf("the lease is %v, want 3 s", got)
		}
	})
}

func TestPrimaryStaysWhileItsCompanionRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := readyCluster(t)
		time.Sleep(3 * time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		epoch := c.members["n2"].State().Epoch
		c.members["n1"].Leave(ctx, 5*time.Second)
		c.members["n1"].end()
		time.Sleep(4 * time.Second)
		if s := c.members["n2"].State(); s.Epoch != epoch || s.Primary != "n1" {
			t.Errorf("4 s into a restart of 5 the primary is %s in epoch %d; want n1 in %d", s.Primary, s.Epoch, epoch)
		}
		c.await("another is primary, as n1 has not come back", func() bool { return c.members["n2"].State().Epoch > epoch })
	})
}

func TestEveryCompanionKnowsHowFarItIsInTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := readyCluster(t)
		time.Sleep(5 * time.Second)
		leader, _ := c.members["n1"].Leader()
		c.await("the positions of all companions are equal and above 0", func() bool {
			want := c.members[leader].Consensus()
			for _, a := range c.members {
				got := a.Consensus()
				if got.Committed == 0 || got.Committed != want.Committed || got.Applied != got.Committed {
					return false
				}
			}
			return true
		})
		for name, a := range c.members {
			got := a.Consensus()
			if isLeader := name == leader; isLeader != (got.LastContact == 0) || got.LastContact > time.Second {
				t.Errorf("%s heard the leader %s %v ago", name, leader, got.LastContact)
			}
		}
	})
}

func TestBulletinsReachEveryCompanion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := readyCluster(t)
		for name, a := range c.members {
			c.await(name+" shows n1 as primary, and three nodes that are up", func() bool {
				b, _ := a.Bulletin()
				up := 0
				for _, n := range b.Nodes {
					if n.State == "up" {
						up++
					}
				}
				return b.Primary == "n1" && up == 3
			})
		}
		time.Sleep(3 * time.Second)
		c.members["n1"].node.crash()
		for _, name := range []string{"n2", "n3"} {
			took := c.await(name+" shows another primary", func() bool {
				b, _ := c.members[name].Bulletin()
				return b.Primary != "" && b.Primary != "n1"
			})
			t.Log(fmt.Sprintf("%s shows it after", name), took)
		}
	})
}
