package helios

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/topology/watch"
)

// Cluster has the nodes of a *sql.DB that was opened with this driver. It keeps their state up to
// date and chooses a node for each statement. It is safe for concurrent use.
type Cluster struct {
	config          *Config
	extras          extras
	database        string   // name of the database
	onClose         []func() // called by the first Close, see WithOnOpen
	log             *slog.Logger
	board           *topology.Board
	prober          *watch.Prober
	listener        *watch.Listener // nil if the DSN names no companion
	statements      *router.Cache
	catalog         *catalog               // what is known of functions and views, see catalog.go
	routes          atomic.Pointer[routes] // never nil
	asking          chan struct{}          // has an element while learnPosition asks for the position of dbSession
	pursuit         pursuit                // reads that wait for a replica
	strong          strongReads            // see strong.go
	named           *named
	conns           atomic.Uint64   // source of Conn.number and of the seeds for the balancer
	clock           ruleClock       // gives the balancer the time, see fitness.go
	serialUntil     atomic.Int64    // until this Unix time in ns, the driver treats sessions as serializable by default; 0 if no time is set
	schema          atomic.Uint64   // counts statements that may have made prepared statements invalid
	floor           Session         // what all reads with consistency=session must see: the state at the start, and later schema changes
	primarySnapshot primarySnapshot // the newest known snapshot of the primary
	counts          counts
	warnedLostState atomic.Bool // whether warnOfLostState has logged its warning

	_         [64]byte // writes change the next fields, so they get their own cache lines
	dbSession Session  // for statements without a session of their own
	tail      tail     // the last writes without a session of their own, see tail.go
	_         [64]byte

	companionTLS map[string][]*tls.Config // TLS settings to try, best first; by address of the companion
	reported     map[string]reportedState // last reported state of each node, by name; only for the listener's goroutine
	warnedAbout  map[string]bool          // names of nodes for which a warning was logged; only for the listener's goroutine
	members      members                  // nodes that companions report; only for the listener's goroutine

	statementCapacity int               // maximum number of prepared statements on a connection
	execMode          pgx.QueryExecMode // how pgx executes statements whose arguments name no mode
	mayTrace          bool              // whether there is a tracer or a logger
	measures          bool              // whether the driver measures latencies, for balance=latency

	mu          sync.Mutex
	nodes       map[string]*node // guarded by mu; by name
	declared    int              // guarded by mu; number of nodes added so far
	applied     uint64           // guarded by mu; version of the view that the current routes are based on
	started     bool             // guarded by mu; whether the prober was started
	lastPrimary *node            // guarded by mu; the last primary; nil if there was none
	lastEpoch   uint64           // guarded by mu; the epoch of lastPrimary
	known       time.Time        // until this time, statements wait for nodes that were not probed yet; set by start
	closed      atomic.Bool      // written under mu
	made        time.Time        // when the cluster was made
	stop        context.CancelCauseFunc
	ended       context.Context //nolint:containedctx // ended by Close
	running     sync.WaitGroup  // all goroutines of the cluster
}

// routes holds the data that every statement reads: one view, and the nodes in it. It is immutable.
type routes struct {
	view            *topology.View
	primary         *node             // nil if no node accepts writes
	replaced        chan struct{}     // closed when there are newer routes
	guess           bool              // true if no node answers probes; the field primary then has the last known primary
	readablePrimary *node             // set instead of the field primary while the primary may answer only reads, for example during a hold
	replicas        []*node           // replicas for reads
	loads           []*router.Backend // of replicas, in the same order
	heaviest        int               // highest weight among loads
	current         []*node           // replicas that are known to be on the cluster's timeline
	currents        []*router.Backend // of current, in the same order
	byName          map[string]*node
}

// newCluster returns a cluster that has no connections yet.
func newCluster(cfg *Config, s extras) (*Cluster, error) {
	c := &Cluster{
		config:      cfg,
		extras:      s,
		log:         s.log,
		statements:  router.NewCache(statementCacheSize),
		named:       newNamed(cfg.SessionTimeout),
		nodes:       map[string]*node{},
		reported:    map[string]reportedState{},
		warnedAbout: map[string]bool{},
		members:     members{},
		asking:      make(chan struct{}, 1),
		mayTrace:    s.tracer != nil || s.pgxTracer != nil || s.log.Handler() != slog.DiscardHandler,
		measures:    cfg.Balance == router.Latency,
		made:        time.Now(),
	}
	c.tail.due = time.NewTimer(settleAfter)
	c.tail.due.Stop()
	c.catalog = c.newCatalog()
	c.ended, c.stop = context.WithCancelCause(context.Background())
	var declared []topology.Node
	for i, host := range cfg.Hosts {
		decl := topology.Node{Name: host.String(), Zone: cfg.ZoneOf(i), Weight: cfg.WeightOf(i)}
		config, err := s.dialConfig(cfg, host)
		if err != nil {
			return nil, err
		}
		c.nodes[decl.Name] = c.newNode(decl.Name, config, decl)
		c.database = cmp.Or(config.Database, config.User) // PostgreSQL's default is the name of the user
		c.statementCapacity, c.execMode = config.StatementCacheCapacity, config.DefaultQueryExecMode
		declared = append(declared, decl)
	}
	c.board = topology.NewBoard(declared...)
	c.prober = &watch.Prober{
		Board:    c.board,
		Interval: cfg.ProbeInterval,
		Timeout:  cfg.ProbeTimeout,
		Connect:  c.connectProbe,
		Heard:    c.heard,
		Log:      s.log,
	}
	if cfg.replicasOnly() {
		c.prober.Crisis = cfg.ProbeInterval // the DSN may name only replicas, so a missing primary is no reason to probe faster
	}
	var err error
	if c.listener, err = c.newListener(); err != nil {
		return nil, err
	}
	c.board.OnChange(c.apply)
	c.mu.Lock()
	c.rebuildLocked(c.board.Peek())
	c.mu.Unlock()
	return c, nil
}

// statementCacheSize is the number of classified statement texts in the cache. Each takes some
// hundred bytes.
const statementCacheSize = 16384

// start starts the prober and the listener. The first session calls it, and later calls do nothing.
func (c *Cluster) start() error {
	if c.closed.Load() {
		return ErrClosed
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed.Load() {
		return ErrClosed
	}
	if c.started {
		return nil
	}
	c.started, c.known = true, c.now().Add(2*c.config.ProbeTimeout)
	started.add(c)
	c.running.Go(func() {
		if err := c.prober.Run(c.ended); err != nil && !errors.Is(err, ErrClosed) {
			c.log.Error("probes have stopped: the driver no longer notices changes of the cluster", "error", err)
		}
	})
	if c.listener != nil {
		c.running.Go(func() {
			c.listener.Run(c.ended) //nolint:errcheck // it returns only when the cluster is closed
		})
	}
	return nil
}

// Close closes all connections and waits for all goroutines of the cluster. Running statements
// fail. Closing the *sql.DB calls it. It may be called more than once.
func (c *Cluster) Close() error {
	c.mu.Lock()
	first := !c.closed.Swap(true)
	nodes := make([]*node, 0, len(c.nodes))
	for _, n := range c.nodes {
		nodes = append(nodes, n)
	}
	c.mu.Unlock()
	c.stop(ErrClosed)
	started.remove(c)
	c.named.close()
	for _, n := range nodes {
		n.pool.Fence(ErrClosed) // this also ends running statements
		n.close()
	}
	c.running.Wait()
	if first {
		for _, closed := range c.onClose {
			closed()
		}
	}
	return nil
}

// inBackground calls f in a goroutine that Close waits for. f must return when c.ended is done.
// inBackground returns false if the cluster is closed.
func (c *Cluster) inBackground(f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed.Load() {
		return false
	}
	c.running.Go(f)
	return true
}

// connectProbe makes a connection for the prober. It resets settings of the role and the DSN that
// would make probes fail: a short statement_timeout, and default_transaction_deferrable, which can
// make a transaction wait for a safe snapshot.
func (c *Cluster) connectProbe(ctx context.Context, name string) (*pgconn.PgConn, error) {
	c.mu.Lock()
	n := c.nodes[name]
	c.mu.Unlock()
	if n == nil {
		return nil, fmt.Errorf("helios: node %s is not part of the cluster", name)
	}
	if err := n.leftAlone(c.now()); err != nil {
		return nil, err
	}
	begun := c.now()
	config, err := c.extras.nextConfig(ctx, n.config)
	if err != nil {
		c.probeDialed(n, begun, err)
		return nil, err
	}
	config.OnNotice, config.OnNotification = nil, nil
	config.RuntimeParams["application_name"] = watch.ApplicationName
	config.RuntimeParams["statement_timeout"] = "0"
	config.RuntimeParams["default_transaction_deferrable"] = "off"
	refuseUnconfirmed(&config.Config)
	conn, err := pgconn.ConnectConfig(ctx, &config.Config)
	c.probeDialed(n, begun, err)
	return conn, err
}

// heard updates the fitness of a node and the primary's snapshot with the result of a probe. The
// board already has this result.
func (c *Cluster) heard(o *topology.Observation) {
	r := c.routes.Load()
	n, v := r.byName[o.Node], nodeIn(c.board.Peek(), o.Node)
	if n == nil || v == nil {
		return
	}
	n.fitness.probed(o, v, r)
	if o.Err == nil {
		n.cancels.Needed.Store(o.Synchronous)
	}
	if o.Err == nil && v.Role == topology.RolePrimary {
		c.primarySnapshot.probed(o.Timeline, []byte(o.Snapshot))
	}
}

// nodeIn returns the node with that name in view; nil if there is none.
func nodeIn(view *topology.View, name string) *topology.Node {
	if i := view.Index(name); i >= 0 {
		return &view.Nodes[i]
	}
	return nil
}

// rebuildLocked makes and publishes the routes for view.
func (c *Cluster) rebuildLocked(view *topology.View) {
	r := &routes{view: view, replaced: make(chan struct{}), byName: make(map[string]*node, len(c.nodes))}
	for i := range view.Nodes {
		v := &view.Nodes[i]
		n := c.nodes[v.Name]
		if n == nil {
			continue
		}
		r.byName[v.Name] = n
		if host, _, err := net.SplitHostPort(v.Name); err == nil && r.byName[host] == nil {
			r.byName[host] = n
		}
		switch {
		case i == view.Primary && view.Told.Hold:
			r.readablePrimary = n
		case i == view.Primary:
			r.primary = n
		case i == view.LastPrimary && v.Role == topology.RolePrimary && v.State == topology.StateUp:
			r.readablePrimary = n
		}
		if isUpReplica(v) {
			r.addReplica(n, v)
		}
	}
	if view.Settled && r.primary == nil && !view.Split && !view.Told.Hold && allDown(view) {
		c.guessLocked(r)
	}
	r.heaviest = router.MaxWeight(r.loads)
	if before := c.routes.Swap(r); before != nil {
		close(before.replaced)
	}
}

// allDown reports whether no node answers.
func allDown(view *topology.View) bool {
	for i := range view.Nodes {
		if view.Nodes[i].State != topology.StateDown {
			return false
		}
	}
	return true
}

// guessLocked uses the last known roles of the nodes if none of them answers probes. If all nodes
// seem to be down, it is likely that only the probes fail.
func (c *Cluster) guessLocked(r *routes) {
	for i := range r.view.Nodes {
		v := &r.view.Nodes[i]
		n := c.nodes[v.Name]
		switch {
		case n == nil:
		case i == r.view.LastPrimary:
			r.primary, r.guess = n, true
		case v.Role == topology.RoleReplica:
			r.addReplica(n, v)
		}
	}
}

// AddReplica adds the server at address (host or host:port) to the cluster. Reads use it as soon
// as a probe has found it to be a healthy replica. If the driver has already added the node because
// companions report it, the node now stays even without such reports. A cluster has at most 256
// nodes.
func (c *Cluster) AddReplica(_ context.Context, address string) error {
	host, err := parseAddress(address)
	if err != nil {
		return fmt.Errorf("helios: add replica: %w", err)
	}
	decl := topology.Node{Name: host.String(), Weight: 1}
	c.mu.Lock()
	if n := c.nodes[decl.Name]; n != nil && n.onlyReported && !c.closed.Load() {
		n.onlyReported = false
		c.mu.Unlock()
		return nil
	}
	c.mu.Unlock()
	return c.add(host, decl, false)
}

// add adds a node to the cluster. onlyReported means that only companions have named the node.
func (c *Cluster) add(host Host, decl topology.Node, onlyReported bool) error {
	config, err := c.extras.dialConfig(c.config, host)
	if err != nil {
		return err
	}
	c.mu.Lock()
	if c.closed.Load() {
		c.mu.Unlock()
		return ErrClosed
	}
	if c.nodes[decl.Name] != nil {
		c.mu.Unlock()
		return fmt.Errorf("helios: add replica: node %s already belongs to the cluster", decl.Name)
	}
	if len(c.nodes) >= router.MaxBackends {
		c.mu.Unlock()
		return fmt.Errorf("helios: add replica: the cluster already has %d nodes, the maximum", router.MaxBackends)
	}
	n := c.newNode(decl.Name, config, decl)
	n.onlyReported = onlyReported
	c.nodes[decl.Name] = n
	c.mu.Unlock()
	return c.board.Add(decl)
}

// parseAddress parses host, host:port, [IPv6]:port or the directory of a Unix socket.
func parseAddress(address string) (Host, error) {
	const want = "want host, host:port, [IPv6]:port or the directory of a Unix socket"
	if address == "" || strings.ContainsAny(address, ", \t\n?#@%") || strings.LastIndexByte(address, '/') > 0 && address[0] != '/' {
		return Host{}, fmt.Errorf("%q is not a single address: %s", address, want)
	}
	if strings.HasPrefix(address, "/") {
		address = url.PathEscape(address)
	}
	cfg, err := ParseDSN("helios://" + address + "/")
	if err != nil || len(cfg.Hosts) != 1 {
		return Host{}, fmt.Errorf("%q is not an address: %s", address, want)
	}
	return cfg.Hosts[0], nil
}

// RemoveReplica removes a node from the cluster. The node gets no new statements. Its connections
// are closed when the running statements have ended, or when ctx ends. If the node is down,
// RemoveReplica does not wait. The primary cannot be removed. A node that companions report may
// be added again with a later report.
func (c *Cluster) RemoveReplica(ctx context.Context, name string) error {
	routes := c.routes.Load()
	n := routes.byName[name]
	switch {
	case n == nil:
		return fmt.Errorf("helios: remove replica: node %s is not part of the cluster", name)
	case routes.primary == n, routes.view.Told.Hold && routes.readablePrimary == n:
		return fmt.Errorf("helios: remove replica: node %s is the primary", name)
	}
	if err := c.takeOut(n); err != nil {
		return fmt.Errorf("helios: remove replica: %w", err)
	}
	err := n.drain(ctx)
	n.close()
	return err
}

// takeOut removes n from the cluster, so that it gets no new statements. If n is down, its
// running statements end at once, because nothing else would end them.
func (c *Cluster) takeOut(n *node) error {
	if err := c.board.Remove(n.name); err != nil {
		return err
	}
	c.mu.Lock()
	delete(c.nodes, n.name)
	c.rebuildLocked(c.board.Peek())
	c.mu.Unlock()
	if n.down.Load() {
		n.pool.Fence(unsent(n.name, errors.New("node is down and was removed from the cluster")))
	}
	return nil
}

// drain waits until no statement is running on n.
func (n *node) drain(ctx context.Context) error {
	err := wait.Until(ctx, drainPoll, func() (bool, error) { return n.pool.Stats().Busy == 0, nil })
	if err != nil {
		return fmt.Errorf("helios: node %s was removed before its statements ended: %w", n.name, err)
	}
	return nil
}

// drainPoll is the time between two checks for running statements on a removed node.
const drainPoll = 5 * time.Millisecond

// now returns the time on the driver's clock.
func (c *Cluster) now() time.Time { return time.Now() }

// elapsed returns the time since c was made in ns. It is never 0. It is faster than time.Now.
func (c *Cluster) elapsed() int64 { return int64(time.Since(c.made)) + 1 }
