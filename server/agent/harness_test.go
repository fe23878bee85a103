package agent

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/lab/ports"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

// A testNode is an agent with its own server on this machine.
type testNode struct {
	*Agent
	t           *testing.T
	cfg         Config
	member      failover.Member
	logMissing  atomic.Bool  // the node's copy of the leader's log is still empty
	clockOffset atomic.Int64 // nanoseconds added to the agent's clock
	stop        context.CancelFunc
	done        sync.WaitGroup
	counts      counts
}

// counts implements Metrics and records the events.
type counts struct {
	mu       sync.Mutex
	waited   []time.Duration // how long each confirmed commit has waited at the gate
	rejoined []string        // the method of each rejoin
}

// GateConfirmed implements Metrics.
func (c *counts) GateConfirmed(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waited = append(c.waited, d)
}

// Rejoined implements Metrics.
func (c *counts) Rejoined(method string, d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rejoined = append(c.rejoined, method)
	if d <= 0 {
		panic(fmt.Sprintf("streams again after %v", d))
	}
}

// read returns the longest wait at the gate, the number of waits, and the method of each rejoin.
func (c *counts) read() (longest time.Duration, confirmed int, back []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Max(append([]time.Duration{0}, c.waited...)), len(c.waited), slices.Clone(c.rejoined)
}

// A cluster is a number of nodes and a leader that the test controls.
type cluster struct {
	t     *testing.T
	dir   string
	nodes []*testNode

	mu                sync.Mutex
	assignment        failover.Assignment // sent to every node, with its own name
	disconnected      map[string]bool     // nodes that cannot reach the leader
	leaseDuration     time.Duration       // lease granted to the primary
	reports           map[string]failover.Report
	history           []failover.Transition // one for each epoch
	assignmentChanged chan struct{}
}

// newCluster makes nodes without servers.
func newCluster(t *testing.T, names ...string) *cluster {
	t.Helper()
	if _, err := pgctl.FindBinaries(); err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	}
	dir, err := pgctl.MakeTempDir("helios-agent-")
	pgtest.OK(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	endServersOnExit(t, dir)
	m := &cluster{t: t, dir: dir, disconnected: map[string]bool{}, leaseDuration: 2 * time.Second, reports: map[string]failover.Report{}, assignmentChanged: make(chan struct{})}
	m.assignment = failover.Assignment{Leader: "test", Term: 1, Phase: failover.PhaseForming}
	for _, name := range names {
		m.add(name)
	}
	t.Cleanup(func() {
		if t.Failed() {
			m.logs()
		}
	})
	return m
}

// endServersOnExit makes sure that the servers in dir end when this process ends for any reason. A
// shell reads from a pipe of this process, and ends the servers when the pipe is closed.
func endServersOnExit(t *testing.T, dir string) {
	t.Helper()
	in, hold, err := os.Pipe()
	pgtest.OK(t, err)
	defer in.Close()
	t.Cleanup(func() { hold.Close() })
	const script = `trap "" INT TERM HUP; read -r _; for f in "$0"/*/postmaster.pid; do [ -f "$f" ] && kill -QUIT "$(head -n 1 "$f")"; done; sleep 1; rm -rf "$0"`
	shell := exec.Command("/bin/sh", "-c", script, dir)
	shell.Stdin, shell.Dir, shell.SysProcAttr = in, "/", &syscall.SysProcAttr{Setsid: true}
	pgtest.OK(t, shell.Start())
	go shell.Wait()
}

// add makes a node and starts its agent.
func (m *cluster) add(name string, edit ...func(*Config)) *testNode {
	m.t.Helper()
	port, err := ports.Take()
	pgtest.OK(m.t, err)
	own, err := ports.Take()
	pgtest.OK(m.t, err)
	m.t.Cleanup(func() { ports.Give(port); ports.Give(own) })
	n := &testNode{t: m.t, member: failover.Member{Name: name, Companion: fmt.Sprintf("127.0.0.1:%d", own), Postgres: fmt.Sprintf("127.0.0.1:%d", port)}}
	n.cfg = Config{
		Name: name, DataDir: filepath.Join(m.dir, name), SocketDir: m.dir, Port: port, Self: n.member, RelayAddr: n.member.Companion,
		Relay: relay.Config{BufferSize: 64 << 20}, PeerConn: peerConn, Conninfo: "user=postgres sslmode=disable",
		Clock: func() time.Duration { return Boottime() + time.Duration(n.clockOffset.Load()) },
		Log:   slog.New(slog.NewTextHandler(testLog{m.t, name}, &slog.HandlerOptions{Level: slog.LevelInfo})),
	}
	n.cfg.Metrics = &n.counts
	n.cfg.State = func() *failover.State {
		if n.logMissing.Load() {
			return &failover.State{}
		}
		return m.state()
	}
	for _, e := range edit {
		e(&n.cfg)
	}
	m.mu.Lock() // running agents read the nodes in state
	m.nodes = append(m.nodes, n)
	m.mu.Unlock()
	m.t.Cleanup(n.end)
	m.t.Cleanup(n.halt)
	n.start(m)
	return n
}

// testLog writes a log to the test's output.
type testLog struct {
	t    *testing.T
	name string
}

func (l testLog) Write(p []byte) (int, error) {
	l.t.Logf("%s %s: %s", time.Now().Format("05.000"), l.name, strings.TrimSuffix(string(p), "\n"))
	return len(p), nil
}

// state returns the state of the leader's log.
func (m *cluster) state() *failover.State {
	var s failover.State
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, n := range m.nodes {
		s.Members = append(s.Members, n.member)
	}
	s.Epoch, s.Phase, s.Timeline, s.SwitchLSN, s.History = m.assignment.Epoch, m.assignment.Phase, m.assignment.Timeline, m.assignment.SwitchLSN, slices.Clone(m.history)
	return &s
}

func peerConn(m failover.Member, relay bool) (*pgconn.Config, error) {
	addr := m.Postgres
	if relay {
		addr = m.Companion
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	return pgconn.ParseConfig(fmt.Sprintf("host=%s port=%s user=postgres sslmode=disable", host, port))
}

// start runs the agent. It can be called again after halt.
func (n *testNode) start(m *cluster) {
	n.t.Helper()
	l, err := net.Listen("tcp", n.member.Companion)
	pgtest.OK(n.t, err)
	n.cfg.Listener = l
	n.Agent, err = New(n.cfg)
	pgtest.OK(n.t, err)
	ctx, cancel := context.WithCancel(context.Background())
	a := n.Agent
	n.stop = cancel
	n.done.Go(func() {
		if err := a.Run(ctx); ctx.Err() == nil {
			n.t.Errorf("the agent of %s ended unexpectedly: %v", n.member.Name, err)
		}
	})
	n.done.Go(func() { m.leaderLoop(ctx, n.member.Name, a) })
}

// halt stops the agent and leaves the server running.
func (n *testNode) halt() {
	n.stop()
	n.done.Wait()
}

// end stops the server after the agent has ended.
func (n *testNode) end() {
	pg, err := newServer(n.cfg)
	pgtest.OK(n.t, err)
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	if found, err := pg.Adopt(ctx); err != nil || !found {
		return
	}
	if err := pg.HardStop(ctx, 5*time.Second); err != nil {
		n.t.Errorf("stopping the server of %s: %v", n.member.Name, err)
	}
}

// leaderLoop answers the reports of one node.
func (m *cluster) leaderLoop(ctx context.Context, name string, a *Agent) {
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for {
		changed := a.Changed()
		sent := a.clock()
		r := a.Report()
		if as, ok := m.assignmentFor(name, r); ok {
			a.Assign(as, sent)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-tick.C:
		case <-m.wait():
		}
	}
}

func (m *cluster) wait() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.assignmentChanged
}

// assignmentFor returns the leader's answer to a report.
func (m *cluster) assignmentFor(name string, r failover.Report) (failover.Assignment, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.disconnected[name] {
		return failover.Assignment{}, false
	}
	m.reports[name] = r
	as := m.assignment
	as.Node, as.Run, as.Seq = name, r.Run, r.Seq
	if as.Primary.Name == name && r.WantsLease && r.Epoch == as.Epoch {
		as.Lease = m.leaseDuration
	}
	return as, as.Phase != failover.PhaseForming
}

// change changes the assignment and sends it at once.
func (m *cluster) change(edit func(*failover.Assignment)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	edit(&m.assignment)
	m.assignment.Number++
	close(m.assignmentChanged)
	m.assignmentChanged = make(chan struct{})
}

// setGate changes the standbys whose flushes count.
func (m *cluster) setGate(set failover.SyncSet) {
	m.change(func(as *failover.Assignment) { as.Gate = set })
}

// cut disconnects a node from the leader if off is true, and reconnects it otherwise.
func (m *cluster) cut(name string, off bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.disconnected[name] = off
}

// report returns the node's last report.
func (m *cluster) report(name string) failover.Report {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reports[name]
}

// found makes the first node the primary of epoch 1, and the others its standbys.
func (m *cluster) found(set failover.SyncSet) {
	m.t.Helper()
	ctx := pgtest.Context(m.t)
	first := m.nodes[0]
	f, err := first.Found(ctx)
	pgtest.OK(m.t, err)
	m.change(func(as *failover.Assignment) {
		as.Epoch, as.Phase, as.Primary, as.Timeline, as.Gate = 1, failover.PhaseElected, first.member, f.Timeline, set
	})
	if p := first.Promote(ctx, failover.Promote{Node: first.member.Name, Epoch: 1}); p.Err != "" {
		m.t.Fatalf("the first primary: %s", p.Err)
	}
	m.change(func(as *failover.Assignment) {
		as.Phase = failover.PhaseReady
		m.history = append(m.history, failover.Transition{Epoch: 1, To: first.member.Name, Timeline: f.Timeline})
	})
	for _, n := range m.nodes[1:] {
		began := time.Now()
		pgtest.OK(m.t, n.CloneFrom(ctx, first.member))
		m.t.Logf("FIGURES clone of %s: %v", n.member.Name, time.Since(began))
	}
	for _, n := range m.nodes[1:] {
		await(m.t, n.member.Name+" streams", func() bool { return n.Report().Streaming })
	}
}

// foundOne starts a cluster with only a primary.
func foundOne(t *testing.T) (m *cluster, n1 *testNode) {
	t.Helper()
	m = newCluster(t, "n1")
	m.found(async)
	return m, m.nodes[0]
}

// foundTwo starts a cluster with the primary n1 and a standby.
func foundTwo(t *testing.T, set failover.SyncSet) (m *cluster, n1, n2 *testNode) {
	t.Helper()
	m = newCluster(t, "n1", "n2")
	m.found(set)
	return m, m.nodes[0], m.nodes[1]
}

// foundThree starts a cluster with the primary n1 and two asynchronous standbys.
func foundThree(t *testing.T) (m *cluster, n1, n2, n3 *testNode) {
	t.Helper()
	m = newCluster(t, "n1", "n2", "n3")
	m.found(async)
	return m, m.nodes[0], m.nodes[1], m.nodes[2]
}

// failover seals the nodes and makes one of them the primary of a new epoch.
func (m *cluster) failover(to *testNode, set failover.SyncSet, others ...*testNode) failover.Promoted {
	m.t.Helper()
	epoch := m.fence()
	for _, n := range append(others, to) {
		m.seal(n, epoch)
	}
	m.elect(to, set)
	return m.promote(to, failover.Promote{Node: to.member.Name, Epoch: epoch})
}

// promote promotes the elected node and makes the epoch ready.
func (m *cluster) promote(to *testNode, p failover.Promote) failover.Promoted {
	m.t.Helper()
	done := m.promoteUnreported(to, p)
	m.change(func(as *failover.Assignment) {
		as.Phase, as.Timeline, as.SwitchLSN = failover.PhaseReady, done.Timeline, done.SwitchLSN
		last := &m.history[len(m.history)-1]
		last.To, last.Timeline = to.member.Name, done.Timeline
	})
	return done
}

// promoteUnreported promotes the elected node, but does not report that to the leader, so the
// epoch does not become ready.
func (m *cluster) promoteUnreported(to *testNode, p failover.Promote) failover.Promoted {
	m.t.Helper()
	s := m.state()
	p.Ruler, p.Timeline = s.Ruler(), s.Timeline
	began := time.Now()
	done := to.Promote(pgtest.Context(m.t), p)
	m.t.Logf("FIGURES promotion of %s: %v, %+v", to.member.Name, time.Since(began), done)
	if done.Err != "" {
		m.t.Fatalf("promotion of %s: %s", to.member.Name, done.Err)
	}
	return done
}

// conn opens a superuser connection to the node's server.
func (n *testNode) conn() *pgx.Conn {
	n.t.Helper()
	conn, err := pgx.Connect(pgtest.Context(n.t), fmt.Sprintf("host=%s port=%d user=postgres sslmode=disable", n.cfg.SocketDir, n.cfg.Port))
	pgtest.OK(n.t, err)
	n.t.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

// exec runs a statement on a new connection.
func (n *testNode) exec(sql string) {
	n.t.Helper()
	_, err := n.conn().Exec(pgtest.Context(n.t), sql)
	pgtest.OK(n.t, err)
}

// count returns the number of rows of a table on the node; -1 if it cannot be read.
func (n *testNode) count(table string) int {
	conn, err := pgx.Connect(pgtest.Context(n.t), fmt.Sprintf("host=%s port=%d user=postgres sslmode=disable", n.cfg.SocketDir, n.cfg.Port))
	if err != nil {
		return -1
	}
	defer conn.Close(context.Background())
	rows := -1
	if conn.QueryRow(pgtest.Context(n.t), "SELECT count(*) FROM "+table).Scan(&rows) != nil {
		return -1
	}
	return rows
}

// lsn returns the result of a function that returns a WAL position; 0 for NULL.
func (n *testNode) lsn(function string) wal.LSN {
	n.t.Helper()
	var text string
	pgtest.OK(n.t, n.conn().QueryRow(pgtest.Context(n.t), "SELECT coalesce("+function+", '0/0')::text").Scan(&text))
	at, err := wal.ParseLSN(text)
	pgtest.OK(n.t, err)
	return at
}

// logs prints the end of every server's log.
func (m *cluster) logs() {
	for _, n := range m.nodes {
		text, err := os.ReadFile(n.cfg.DataDir + ".log")
		m.t.Logf("log of %s (%v):\n%s", n.member.Name, err, text[max(0, len(text)-6000):])
	}
}

// await waits up to a minute for a condition.
func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	deadline := time.NewTimer(time.Minute)
	defer deadline.Stop()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for !done() {
		select {
		case <-tick.C:
		case <-deadline.C:
			t.Fatalf("timeout: %s", what)
		}
	}
}

// async is the empty sync set: commits wait for no standby.
var async = failover.SyncSet{}

func semisync(names ...string) failover.SyncSet { return failover.SyncSet{Members: names, K: 1} }
