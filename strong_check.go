package helios

import (
	"bytes"
	"context"
	"time"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/wal"
)

// strongChecks holds the questions that strong reads ask one node.
type strongChecks struct {
	state     sharedQuestion[*primaryState] // to a primary, see askState
	shown     sharedQuestion[time.Time]     // to a replica, see awaitShown
	connected sharedQuestion[struct{}]      // to a replica, see connectTwice

	// slots has an element for each strong read that may hold a connection while it waits for
	// awaitShown. There is one slot less than connections, because awaitShown needs a connection too.
	slots chan struct{}
}

// newStrongChecks returns the questions to n.
func (c *Cluster) newStrongChecks(n *node) *strongChecks {
	s := &strongChecks{slots: make(chan struct{}, max(c.config.PoolMaxConns-1, 0))}
	s.state.ask = func(ctx context.Context) (*primaryState, error) { return c.askState(ctx, n) }
	s.shown.ask = func(ctx context.Context) (time.Time, error) { return c.awaitShown(ctx, n) }
	s.connected.ask = func(ctx context.Context) (struct{}, error) { return struct{}{}, n.connectTwice(ctx) }
	return s
}

// A primaryState describes the commits that a primary showed at one moment. It is immutable.
type primaryState struct {
	node     *node
	inserted wal.Position // the insert position, which is after all these commits
	snapshot []byte       // as returned by pg_current_snapshot
}

// leads reports whether s comes from the primary and the timeline of r. s may be nil.
func (s *primaryState) leads(r *routes) bool {
	return s != nil && s.node == r.primary && s.inserted.Timeline == r.view.Timeline && !r.guess
}

// currentState returns a state that the primary had during this call, or nil if there is no answer.
func (c *Cluster) currentState(ctx context.Context) *primaryState {
	n := c.routes.Load().primary
	if n == nil {
		return nil
	}
	state, err := n.strong.state.answer(ctx, c)
	if err != nil {
		return nil
	}
	return state
}

// askState asks the primary n for its state. A node in recovery answers with an error.
func (c *Cluster) askState(ctx context.Context, n *node) (*primaryState, error) {
	conn, err := n.acquireSoon(ctx)
	if err != nil {
		return nil, err
	}
	defer n.giveBack(conn, nil)
	call := c.newCall(conn)
	call.Committed, call.Shown, call.Relaxed = true, true, true
	if err := exchange(ctx, conn); err != nil {
		return nil, err
	}
	c.primarySnapshot.update(call.CommitTimeline, call.Snapshot)
	return &primaryState{n, wal.Position{Timeline: call.CommitTimeline, LSN: call.CommitLSN}, bytes.Clone(call.Snapshot)}, nil
}

// Strong reads wait for a commit that the primary hides, with pauses that double up to longestHiddenPause.
// After that the primary answers them, without this commit.
const longestHiddenPause = 10 * time.Millisecond

// awaitShown waits until the primary shows all commits that the replica n shows at the time of the call.
// connectedAt is when the connection for the question was made. The replica has been running since then.
func (c *Cluster) awaitShown(ctx context.Context, n *node) (connectedAt time.Time, err error) {
	conn, err := n.acquireSoon(ctx)
	if err != nil {
		return time.Time{}, err
	}
	defer n.giveBack(conn, nil)
	call := c.newCall(conn)
	call.Look = true
	if err := exchange(ctx, conn); err != nil {
		return time.Time{}, err
	}
	if !call.Sight.Recovering {
		c.prober.Kick(n.name)
		return time.Time{}, errUnconfirmed
	}
	l := replicaSnapshot{timeline: c.routes.Load().view.Timeline, xmin: call.Sight.XMin, xmax: call.Sight.XMax}
	for pause := shortPause; !c.primaryShows(ctx, conn, &l); pause *= 2 {
		if pause > longestHiddenPause || !conn.Idle() || wait.For(ctx, pause) != nil {
			return time.Time{}, errUnconfirmed
		}
	}
	return conn.Born(), nil
}

// primaryShows reports whether the primary certainly shows all commits in l, a snapshot of a replica. If
// transactions are still running on the primary, it asks this replica on conn whether they have committed.
func (c *Cluster) primaryShows(ctx context.Context, conn *pool.Conn, l *replicaSnapshot) bool {
	if c.primarySnapshot.includes(l) {
		return true
	}
	state := c.currentState(ctx)
	if state == nil || state.inserted.Timeline != l.timeline {
		return false
	}
	running := l.hiddenBy(state.snapshot)
	if len(running) == 0 {
		return true
	}
	uncommitted, err := queryUncommitted(ctx, conn, 0, running)
	l.uncommitted = append(l.uncommitted, uncommitted...)
	return err == nil && len(l.hiddenBy(state.snapshot)) == 0
}

// connectTwice makes sure that n has one connection for a read, and one for awaitShown. The result of
// awaitShown is useless if its connection is younger than the read.
func (n *node) connectTwice(ctx context.Context) error {
	first, err := n.acquireSoon(ctx)
	if err != nil {
		return err
	}
	defer n.giveBack(first, nil)
	second, err := n.acquireSoon(ctx)
	if err == nil {
		n.giveBack(second, nil)
	}
	return err
}

// acquireSoon takes a connection for a question. It fails after strongConnWait.
func (n *node) acquireSoon(ctx context.Context) (*pool.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, strongConnWait)
	defer cancel()
	return n.pool.Acquire(ctx, nil)
}
