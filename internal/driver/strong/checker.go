package strong

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/internal/driver/nodes"
)

// A Checker is the state that all strong reads of a cluster share. It is safe for concurrent use.
type Checker struct {
	nodes    *nodes.Set
	poolSize int

	offloaded atomic.Int64 // number of reads that are trying to use a replica
	restUntil atomic.Int64 // until this value of nodes.Set.Elapsed, all strong reads use the primary

	mu      sync.Mutex
	queries map[*nodes.Node]*queries // guarded by mu
}

// New returns a checker for nodes with pools of the given size.
func New(set *nodes.Set, poolSize int) *Checker {
	return &Checker{nodes: set, poolSize: poolSize, queries: map[*nodes.Node]*queries{}}
}

// If the primary had to answer a strong read that was meant for a replica, no strong read tries a
// replica for restFactor times the duration of this read, up to longestRest.
const (
	restFactor  = 10
	longestRest = time.Second
)

// ConnWait limits each wait for a connection while a strong read tries a replica. Transactions and
// open rows may hold all connections, and may themselves be waiting for this read.
const ConnWait = 100 * time.Millisecond

// ErrUnconfirmed means that a replica's answer to a strong read cannot be used.
var ErrUnconfirmed = errors.New("the primary is not known to show all commits that the replica shows")

// of returns the queries to n.
func (c *Checker) of(n *nodes.Node) *queries {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.queries[n] == nil {
		r := c.nodes.Routes()
		maps.DeleteFunc(c.queries, func(old *nodes.Node, _ *queries) bool { return r.Node(old.Name()) != old })
		c.queries[n] = c.newQueries(n)
	}
	return c.queries[n]
}

// WorthTrying reports whether a strong read should try a replica. Unless the read may wait for one, it
// does so only if at most one connection to the primary is free. This connection is left for the queries.
func (c *Checker) WorthTrying(mayWait bool) bool {
	r := c.nodes.Routes()
	if r.Primary == nil || r.Guess || !r.View.Settled || len(r.Current) == 0 || c.poolSize < 2 {
		return false
	}
	if c.nodes.Proof() != front.ByWAL || r.Primary.Path().Shares() || slices.ContainsFunc(r.Current, func(n *nodes.Node) bool { return n.Path().Shares() }) {
		return false // the checks need WAL positions, and several connections to one server
	}
	if !mayWait && (r.Primary.Running() < c.poolSize-1 || c.offloaded.Load() >= int64(len(r.Current)*c.poolSize)) {
		return false
	}
	return c.nodes.Elapsed() >= c.restUntil.Load()
}

// Offload calls read with the current state of the primary, which is nil if there is no answer. read
// reports whether the primary had to answer after all.
func (c *Checker) Offload(ctx context.Context, read func(*State) (onPrimary bool)) {
	c.offloaded.Add(1)
	defer c.offloaded.Add(-1)
	if begun := c.nodes.Elapsed(); read(c.CurrentState(ctx)) {
		now := c.nodes.Elapsed()
		c.restUntil.Store(now + min(restFactor*(now-begun), int64(longestRest)))
	}
}

// Confirm calls attempt, which sends a read to the replica n and waits for its first row. It returns
// ErrUnconfirmed unless the primary of state shows every commit that the read can have seen.
func (c *Checker) Confirm(ctx context.Context, n *nodes.Node, state *State, attempt func() error) error {
	q := c.of(n)
	if !c.takePermit(ctx, n, q) {
		return ErrUnconfirmed
	}
	defer func() { <-q.permits }()
	begun := time.Now()
	if err := attempt(); err != nil {
		return err
	}
	connectedAt, _, err := q.visible.Join(c.nodes, 0).Await(ctx)
	if err != nil || connectedAt.After(begun) || !state.Leads(c.nodes.Routes()) {
		return ErrUnconfirmed
	}
	return nil
}
