package helios

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/pool"
)

// This file lets replicas answer reads with consistency=strong. Before the read, the replica must have
// replayed the primary's position. After it, the primary must show all commits that the replica shows.
// If a check fails, the primary executes the read. strong_check.go has the questions to the nodes, and
// docs/adr/0017 the reasons.

// strongReads is the state that all strong reads of a cluster share.
type strongReads struct {
	offloaded atomic.Int64 // number of reads that are trying to use a replica
	restUntil atomic.Int64 // until this value of Cluster.elapsed, all strong reads use the primary
}

// If the primary had to answer a strong read that was meant for a replica, no strong read tries a
// replica for strongRestFactor times the duration of this read, up to longestStrongRest.
const (
	strongRestFactor  = 10
	longestStrongRest = time.Second
)

// strongConnWait limits each wait for a connection while a strong read tries a replica. Transactions and
// open rows may hold all connections, and may themselves be waiting for this read.
const strongConnWait = 100 * time.Millisecond

// reasonStrong is the result of needsPrimary if only the consistency level requires the primary.
const reasonStrong = "consistency strong"

// errUnconfirmed means that a replica's answer to a strong read cannot be used.
var errUnconfirmed = errors.New("the primary is not known to show all commits that the replica shows")

// offloads reports whether q is a strong read that should try a replica. Without catch_up, it does so only
// if at most one connection to the primary is free. This connection is left for the questions.
func (c *Cluster) offloads(q *query) bool {
	if !c.checkable(q) || q.wish.node != "" {
		return false
	}
	r, conns := c.routes.Load(), c.config.PoolMaxConns
	if r.primary == nil || r.guess || !r.view.Settled || len(r.current) == 0 || conns < 2 {
		return false
	}
	if q.catchUp <= 0 && (r.primary.load.Inflight() < conns-1 || c.strong.offloaded.Load() >= int64(len(r.current)*conns)) {
		return false
	}
	why, _ := c.needsPrimary(q, &tries{})
	return why == reasonStrong && c.elapsed() >= c.strong.restUntil.Load()
}

// checkable reports whether the read q is known to use only replicated data, and to have taken its only
// snapshot when its first row arrives. A view may call a function in read_functions. If that is VOLATILE, it
// takes a snapshot for each of its queries (https://www.postgresql.org/docs/current/xfunc-volatility.html).
func (c *Cluster) checkable(q *query) bool {
	return q.stmt.Count == 1 && q.batch == nil && !q.readOnlyTx &&
		!q.stmt.ByCatalog && !q.stmt.HasUnknown() && len(c.config.ReadFunctions) == 0
}

// executeOffloaded executes a strong read on a replica if possible, and otherwise on the primary.
func (r *run) executeOffloaded(ctx context.Context) (pool.Event, error) {
	c := r.dc.cluster
	c.strong.offloaded.Add(1)
	defer c.strong.offloaded.Add(-1)
	begun := c.elapsed()
	t := tries{strong: c.currentState(ctx)}
	event, err := r.tryNodes(ctx, &t)
	if err == nil && !r.place.replica {
		now := c.elapsed()
		c.strong.restUntil.Store(now + min(strongRestFactor*(now-begun), int64(longestStrongRest)))
	}
	return event, err
}

// decideStrong chooses a replica that has replayed the position in t.strong.
func (c *Cluster) decideStrong(r *routes, q *query, t *tries, p *place) error {
	if t.toPrimary || !t.strong.leads(r) {
		return errNoneSuitable
	}
	p.minLSN, p.reason = t.strong.inserted.LSN, "strong read"
	return c.pickFresh(r, p, q, t)
}

// attemptStrong is like attempt, for a strong read on a replica. It returns errUnconfirmed unless the
// primary shows every commit that the read can have seen.
func (r *run) attemptStrong(ctx context.Context, t *tries) (pool.Event, error) {
	c, n := r.dc.cluster, r.place.node
	if !c.takeStrongSlot(ctx, n) {
		return pool.EventEnd, errUnconfirmed
	}
	defer func() { <-n.strong.slots }()
	begun := c.now()
	event, err := r.attempt(ctx, t)
	if err != nil {
		return event, err
	}
	connectedAt, err := n.strong.shown.answer(ctx, c)
	if err != nil || connectedAt.After(begun) || !t.strong.leads(c.routes.Load()) {
		return pool.EventEnd, errUnconfirmed
	}
	return event, nil
}

// takeStrongSlot waits until one more strong read may take a connection to n. It returns false if ctx
// ends or the cluster changes meanwhile.
func (c *Cluster) takeStrongSlot(ctx context.Context, n *node) bool {
	if len(n.strong.slots) == 0 && n.pool.Stats().Open < 2 {
		if _, err := n.strong.connected.answer(ctx, c); err != nil {
			return false
		}
	}
	select {
	case n.strong.slots <- struct{}{}:
		return true
	case <-c.routes.Load().replaced:
	case <-ctx.Done():
	}
	return false
}

// primaryMayHelp reports whether the primary should execute a strong read that has failed on a replica. The
// cause may be the replica itself, or a commit that the primary hides. A cancelled read is not repeated.
func primaryMayHelp(ctx context.Context, err error) bool {
	_, invalid := errors.AsType[*argumentError](err)
	refused, answered := errors.AsType[*pgconn.PgError](err)
	return ctx.Err() == nil && !invalid && (!answered || refused.Code != codeCanceled)
}
