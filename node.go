package helios

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/safecancel"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
)

// A node is one PostgreSQL server, with everything that the driver keeps for it. It exists from
// AddReplica or the DSN until its removal.
type node struct {
	name         string
	ordinal      int // number of nodes added before; the index of the node in Conn.hints
	config       *pgx.ConnConfig
	pool         *pool.Pool
	load         *router.Backend
	fitness      *fitness // decides which reads avoid the node
	strong       *strongChecks
	cancels      *safecancel.Checker
	onlyReported bool // guarded by the cluster's mu; whether only companions have named the node

	probeDial atomic.Pointer[probeDial]      // the prober's last attempt to connect; never nil
	needed    atomic.Bool                    // whether a statement waits for a node; the prober then does not pause
	refusal   atomic.Pointer[pgconn.PgError] // the server's error for the prober's last attempt to connect; nil if there was none
	warned    atomic.Int64                   // Unix time in ns of the last warning that the node accepts no further connection

	down atomic.Bool // true while the node does not answer probes

	counts nodeCounts
}

// dialTimeout is the time limit for one connection attempt, including authentication, if the DSN
// has no connect_timeout.
const dialTimeout = 5 * time.Second

// newNode returns a node without connections.
func (c *Cluster) newNode(name string, config *pgx.ConnConfig, decl topology.Node) *node {
	n := &node{name: name, ordinal: c.declared, config: config}
	c.declared++
	n.load = &router.Backend{Name: name, Zone: decl.Zone, Weight: decl.Weight}
	n.fitness = newFitness(n.load, &c.clock)
	n.strong = c.newStrongChecks(n)
	n.cancels = c.newCancelChecker(n)
	n.probeDial.Store(&probeDial{next: make(chan struct{})})
	timeout := dialTimeout
	if config.ConnectTimeout > 0 {
		timeout = config.ConnectTimeout
	}
	n.pool = pool.New(pool.Config{
		Name:        name,
		Dial:        func(ctx context.Context) (*pool.Conn, error) { return c.dial(ctx, n) },
		MaxConns:    c.config.PoolMaxConns,
		MinConns:    c.config.PoolMinConns,
		MaxDials:    c.config.MaxDials,
		MaxIdle:     c.config.PoolMaxConnIdleTime,
		MaxLifetime: c.config.PoolMaxConnLifetime,
		Jitter:      c.config.PoolMaxConnLifetimeJitter,
		DialTimeout: timeout,
		Clean:       func(ctx context.Context, conn *pool.Conn) error { return c.restore(ctx, conn, timeout) },
	})
	return n
}

// dial makes one connection to n. It records a failure in the node's fitness.
func (c *Cluster) dial(ctx context.Context, n *node) (*pool.Conn, error) {
	config, err := c.extras.nextConfig(ctx, n.config)
	if err != nil {
		return nil, err
	}
	if c.routes.Load().readablePrimary != n { // otherwise its probes have shown that it is read-only for another reason
		refuseUnconfirmed(&config.Config)
	}
	n.cancels.Install(&config.Config)
	conn, err := pool.Dial(ctx, pool.DialOptions{
		Config:            config,
		Traffic:           n.counts.nextTraffic(),
		OnStatus:          func(conn *pool.Conn) { c.roleReported(n, conn) },
		AfterConnect:      c.extras.afterConnect,
		StatementCapacity: c.statementCapacity,
	})
	if err != nil {
		if pool.NoRoom(err) {
			c.full(n, err)
		}
		c.blame(n, err)
		return nil, err
	}
	n.fitness.connected(c.now())
	c.accepted(n.probeDial.Load())
	c.primarySnapshot.forget()
	return conn, nil
}

// warnEvery is the shortest time between two warnings about one node.
const warnEvery = time.Minute

// full notes that n accepts no further connection. Reads avoid the node for a moment, and the
// operator gets a warning.
func (c *Cluster) full(n *node, err error) {
	now := c.now()
	n.fitness.full(now)
	n.counts.failures.Add(1)
	last := n.warned.Load()
	if last != 0 && now.UnixNano()-last < int64(warnEvery) || !n.warned.CompareAndSwap(last, now.UnixNano()) {
		return
	}
	c.log.Warn("node accepts no further connection: lower pool_max_conns or raise the limit in the error",
		"node", n.name, "open", n.pool.Stats().Open, "pool_max_conns", c.config.PoolMaxConns, "error", err)
}

// blame records an error of n in the node's fitness, and starts a probe. Errors that do not mean
// a failure of the node are ignored: SQL errors, the caller's own timeout, a reached connection
// limit, and errors of [WithBeforeConnect].
func (c *Cluster) blame(n *node, err error) {
	if _, own := errors.AsType[*beforeConnectError](err); own || !pool.Counts(err) {
		return
	}
	n.counts.failures.Add(1)
	n.fitness.failed(err)
	c.prober.Kick(n.name)
}

// roleReported starts a probe of n, because a response has reported another role of n. It must
// not block, because a statement is running.
func (c *Cluster) roleReported(n *node, conn *pool.Conn) {
	if conn.Touched() {
		return // the session itself may have set default_transaction_read_only
	}
	routes := c.routes.Load()
	isPrimary := routes.primary == n
	switch {
	case isPrimary && (conn.InRecovery() || conn.ReadOnly()):
		c.board.Doubt(n.name, errors.New("the server reports that it accepts no writes"))
		c.prober.Kick("")
	case !isPrimary:
		c.prober.Kick(n.name)
	}
}

// acquire takes a connection from the node's pool for a statement. The statement counts as begun
// before the wait for a connection. Otherwise a node on which many statements wait would look
// idle to the balancer. After an error, the statement no longer counts.
func (n *node) acquire(ctx context.Context, hint *pool.Hint) (*pool.Conn, error) {
	n.load.Begin()
	conn, err := n.pool.Acquire(ctx, hint)
	if err != nil {
		n.load.End(0)
	}
	return conn, err
}

// giveBack returns a connection to the node's pool. The pool resets it first if necessary.
func (n *node) giveBack(conn *pool.Conn, hint *pool.Hint) {
	switch {
	case conn.Broken():
		n.pool.Discard(conn)
	case conn.Clean():
		n.pool.Release(conn, hint)
	default:
		n.pool.ReleaseDirty(conn)
	}
}

// close closes all connections to the node.
func (n *node) close() {
	n.pool.Close() //nolint:errcheck // it always returns nil
}
