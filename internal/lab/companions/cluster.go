package companions

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/ports"
	"github.com/heliosdb/helios/topology"
)

// Options describe the cluster to start.
type Options struct {
	// Nodes is the number of nodes with PostgreSQL.
	Nodes int
	// Witness adds a companion without PostgreSQL.
	Witness bool
	// Peers configures all companions alike with --peers, instead of --join, and starts them at the
	// same time. Nodes that [Cluster.Add] starts later use --join.
	Peers bool
	// Flags are passed to every companion, such as "--lease=1s".
	Flags []string
	// Command returns the command that runs a companion. args are flags of helios server.
	Command func(args ...string) *exec.Cmd
	// Place may change the addresses and directories of a node before its start. If nil, the node
	// is on 127.0.0.1.
	Place func(n *Node) error
	// Dial opens connections to nodes that this process cannot reach directly.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// TLS is the client configuration for companions with TLS; nil for plain text.
	TLS *tls.Config
	// Keys are further parameters of the DSN, such as "&companion_sslrootcert=ca.crt".
	Keys string
	// Trust is a range of addresses, such as 10.0.0.0/8, from which the superuser may log in
	// without a password. It may always do so from this machine.
	Trust string
	// Output returns the writer for a companion's output.
	Output func(node string) io.Writer
}

// A Cluster is a running cluster of nodes with companions.
type Cluster struct {
	Nodes []*Node

	opts   Options
	dir    string
	peers  []string     // addresses of the companions that have --peers
	client *http.Client // for requests to companions; it has a timeout, since a frozen companion does not answer
}

// A Node is a companion and its PostgreSQL server. A witness has no server.
type Node struct {
	Name      string
	Companion string   // host:port
	Advertise string   // host:port at which other companions reach this one; "" if that is Companion
	Postgres  string   // host:port; "" for a witness
	Dir       string   // data directory; "" for a witness
	State     string   // the companion's own directory
	Flags     []string // further flags of this companion

	cluster *Cluster
	wrap    func(cmd *exec.Cmd)

	running sync.WaitGroup // goroutines that wait for the companion's end

	mu   sync.Mutex
	cmd  *exec.Cmd     // guarded by mu; the last companion process
	done chan struct{} // guarded by mu; closed when that process has ended
}

// Start starts a cluster, and returns when all its standbys stream.
func Start(ctx context.Context, o Options) (*Cluster, error) {
	dir, err := pgctl.MakeTempDir("helios-companions-")
	if err != nil {
		return nil, err
	}
	c := &Cluster{opts: o, dir: dir}
	c.client = &http.Client{Timeout: time.Second, Transport: &http.Transport{DisableKeepAlives: true, DialContext: c.Dial, TLSClientConfig: o.TLS}}
	if err := c.start(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *Cluster) start(ctx context.Context) error {
	if c.opts.Peers {
		return c.startPeers(ctx)
	}
	for i := range c.opts.Nodes {
		n, err := c.Add(fmt.Sprintf("n%d", i+1), false)
		if err == nil && i == 0 {
			err = c.trustAddresses(ctx, n)
		}
		if err != nil {
			return err
		}
	}
	if c.opts.Witness {
		if _, err := c.Add("w", true); err != nil {
			return err
		}
	}
	_, err := c.Await(ctx, "all standbys stream", Healthy(len(c.Nodes)))
	return err
}

// startPeers starts a cluster with Options.Peers.
func (c *Cluster) startPeers(ctx context.Context) error {
	for i := range c.opts.Nodes {
		if _, err := c.place(fmt.Sprintf("n%d", i+1), false, nil); err != nil {
			return err
		}
	}
	if c.opts.Witness {
		if _, err := c.place("w", true, nil); err != nil {
			return err
		}
	}
	for _, n := range c.Nodes {
		c.peers = append(c.peers, cmp.Or(n.Advertise, n.Companion))
	}
	for _, n := range c.Nodes {
		if err := n.Start(); err != nil {
			return err
		}
	}
	if _, err := c.Await(ctx, "all standbys stream", Healthy(len(c.Nodes))); err != nil {
		return err
	}
	for _, n := range c.Nodes[:c.opts.Nodes] { // any of them may be the first primary
		if err := c.trustAddresses(ctx, n); err != nil {
			return err
		}
	}
	return nil
}

// trustAddresses lets the superuser log in from this machine and from the addresses in
// Options.Trust. It changes the first node's server; the other nodes copy the setting.
func (c *Cluster) trustAddresses(ctx context.Context, n *Node) error {
	if _, err := c.Await(ctx, "there is a first primary", NewPrimary("")); err != nil {
		return err
	}
	path := filepath.Join(n.Dir, "pg_hba.conf")
	rules, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist): // Options.Place has put the server elsewhere
		return nil
	case err != nil:
		return err
	}
	// PostgreSQL uses the first matching line, so the new lines go before those that require a
	// certificate or a password.
	for _, addresses := range []string{"127.0.0.1/32", c.opts.Trust} {
		for _, database := range []string{"all", "replication"} {
			if addresses != "" {
				rules = fmt.Appendf(nil, "host %s %s %s trust\n%s", database, pgctl.Superuser, addresses, rules)
			}
		}
	}
	if err := pgctl.WriteFile(path, string(rules)); err != nil {
		return err
	}
	return n.onPostgres(func(i *pgctl.Instance) error { return syscall.Kill(i.PID(), syscall.SIGHUP) })
}

// Add starts another node, which joins the cluster.
func (c *Cluster) Add(name string, isWitness bool, flags ...string) (*Node, error) {
	n, err := c.place(name, isWitness, flags)
	if err != nil {
		return nil, err
	}
	return n, n.Start()
}

// place adds a node with its addresses and directories, but does not start it.
func (c *Cluster) place(name string, isWitness bool, flags []string) (*Node, error) {
	n := &Node{Name: name, cluster: c, Flags: flags, State: filepath.Join(c.dir, name+".state")}
	for _, addr := range []*string{&n.Companion, &n.Postgres} {
		port, err := ports.Take()
		if err != nil {
			return nil, err
		}
		*addr = fmt.Sprintf("127.0.0.1:%d", port)
	}
	n.Dir = filepath.Join(c.dir, name)
	if isWitness {
		n.Dir, n.Postgres = "", ""
	}
	if c.opts.Place != nil {
		if err := c.opts.Place(n); err != nil {
			return nil, err
		}
	}
	c.Nodes = append(c.Nodes, n)
	return n, nil
}

// Wrap sets a function that may change the command before each start of the node's companion, for
// example to run it in a network namespace.
func (n *Node) Wrap(wrap func(cmd *exec.Cmd)) { n.wrap = wrap }

// Start starts the companion, which starts PostgreSQL or finds it running.
func (n *Node) Start() error {
	args := []string{"--name=" + n.Name, "--listen=" + n.Companion, "--state=" + n.State}
	if n.Dir == "" {
		args = append(args, "--witness")
	} else {
		args = append(args, "--pgdata="+n.Dir, "--postgres="+n.Postgres)
	}
	if n.Advertise != "" {
		args = append(args, "--advertise="+n.Advertise)
	}
	var others []string
	for _, other := range n.cluster.Nodes {
		if other != n {
			others = append(others, cmp.Or(other.Advertise, other.Companion))
		}
	}
	if slices.Contains(n.cluster.Nodes[:len(n.cluster.peers)], n) {
		args = append(args, "--peers="+strings.Join(n.cluster.peers, ","))
	} else if len(others) > 0 && n != n.cluster.Nodes[0] {
		args = append(args, "--join="+strings.Join(others, ","))
	}
	args = append(append(args, n.cluster.opts.Flags...), n.Flags...)
	cmd := n.cluster.opts.Command(args...)
	if out := n.cluster.opts.Output; out != nil {
		cmd.Stdout, cmd.Stderr = out(n.Name), out(n.Name)
	}
	if n.wrap != nil {
		n.wrap(cmd)
	}
	if cmd.SysProcAttr == nil {
		// Ctrl-C in the terminal must interrupt only this process, which then stops the companion.
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	}
	done := make(chan struct{})
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := cmd.Start(); err != nil {
		return err
	}
	n.cmd, n.done = cmd, done
	n.running.Go(func() {
		cmd.Wait() //nolint:errcheck // most companions are killed, which is an error here
		close(done)
	})
	return nil
}

// ErrRemains is returned by Close, and by a Start that failed, if parts of the cluster may be left.
var ErrRemains = errors.New("parts of the cluster may be left")

// Close kills all processes of the cluster and removes its files.
func (c *Cluster) Close() error {
	var all sync.WaitGroup
	errs := make([]error, len(c.Nodes))
	for i, n := range c.Nodes {
		all.Go(func() { errs[i] = n.Kill() })
	}
	all.Wait()
	for _, n := range c.Nodes {
		for _, addr := range []string{n.Companion, n.Postgres} {
			if _, port, ok := strings.Cut(addr, ":"); ok {
				var p int
				if _, err := fmt.Sscan(port, &p); err == nil {
					ports.Give(p)
				}
			}
		}
	}
	// A companion's child processes, such as initdb, do not end with it.
	err := errors.Join(errors.Join(errs...), endPrograms(c.dir))
	if err := errors.Join(err, pgctl.FreeSharedMemory(c.dir), os.RemoveAll(c.dir)); err != nil {
		return fmt.Errorf("%w: %w", ErrRemains, err)
	}
	return nil
}

// Node returns the node with this name, or nil.
func (c *Cluster) Node(name string) *Node {
	for _, n := range c.Nodes {
		if n.Name == name {
			return n
		}
	}
	return nil
}

// Dial opens a connection to a node as the clients of the cluster do: with Options.Dial, or
// directly if Options.Dial is nil.
func (c *Cluster) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if c.opts.Dial != nil {
		return c.opts.Dial(ctx, network, addr)
	}
	return new(net.Dialer).DialContext(ctx, network, addr)
}

// Dial is like [Cluster.Dial].
func (n *Node) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return n.cluster.Dial(ctx, network, addr)
}

// DSN returns the DSN for drivers, with all nodes and their companions.
func (c *Cluster) DSN() string {
	var hosts, listen []string
	for _, n := range c.Nodes {
		listen = append(listen, n.Companion)
		if n.Postgres != "" {
			hosts = append(hosts, n.Postgres)
		}
	}
	return fmt.Sprintf("helios://%s@%s/postgres?companion=%s%s", pgctl.Superuser, strings.Join(hosts, ","), strings.Join(listen, ","), c.opts.Keys)
}

// A Condition reports whether a bulletin describes the expected state.
type Condition func(b *topology.Bulletin) bool

// Healthy is the condition that there is a primary, that all n members are up, and that every
// replica streams on the primary's timeline. Reports from before the call of Healthy do not count.
// The first bulletin does not count either, because the leader may have written it before the call.
func Healthy(n int) Condition {
	from := time.Now()
	var first *topology.Bulletin
	return func(b *topology.Bulletin) bool {
		if first == nil {
			first = b
		}
		if b.Term == first.Term && b.Seq == first.Seq {
			return false
		}
		if b.Phase != "ready" || b.Primary == "" || len(b.Nodes) != n {
			return false
		}
		for _, node := range b.Nodes {
			if node.State != "up" || node.Age >= time.Since(from) || !hasRightRole(b, node) {
				return false
			}
		}
		return true
	}
}

// hasRightRole reports whether a node has the right role and, if it is a replica, streams on the
// right timeline.
func hasRightRole(b *topology.Bulletin, n topology.Reported) bool {
	switch n.Role {
	case "witness":
		return true
	case "primary":
		return n.Name == b.Primary
	case "replica":
		return n.Name != b.Primary && n.Streaming && n.Timeline == b.Timeline
	}
	return false
}

// NewPrimary is the condition that there is a ready primary other than old.
func NewPrimary(old string) Condition {
	return func(b *topology.Bulletin) bool { return b.Phase == "ready" && b.Primary != "" && b.Primary != old }
}

// Await requests bulletins from all companions until the leader's bulletin fulfils the condition.
// Other companions send copies of the leader's bulletins. These do not count, since they may be
// old. The parameter what describes the condition. The error contains it after the words "waiting
// until".
func (c *Cluster) Await(ctx context.Context, what string, ok Condition) (*topology.Bulletin, error) {
	var last *topology.Bulletin
	for pause := 5 * time.Millisecond; ; pause = min(pause*5/4, 50*time.Millisecond) {
		for _, n := range c.Nodes {
			b, err := n.Bulletin(ctx)
			if err != nil || b.Companion != n.Name {
				continue
			}
			if last = b; ok(b) {
				return b, nil
			}
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return last, fmt.Errorf("waiting until %s: %w; last seen: %s", what, context.Cause(ctx), describe(last))
		}
	}
}
