package strong

import (
	"bytes"
	"context"
	"time"

	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/snapshot"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/wal"
)

// queries holds the queries that strong reads ask one node.
type queries struct {
	state     nodes.SharedQuery[*State]    // to a primary, see askState
	visible   nodes.SharedQuery[time.Time] // to a replica, see awaitVisible
	connected nodes.SharedQuery[struct{}]  // to a replica, see connectTwice

	// permits has an element for each strong read that may hold a connection while it waits for
	// awaitVisible. There is one permit less than connections, because awaitVisible needs a connection too.
	permits chan struct{}
}

func (c *Checker) newQueries(n *nodes.Node) *queries {
	s := &queries{permits: make(chan struct{}, max(c.poolSize-1, 0))}
	s.state.Ask = func(ctx context.Context, _ nodes.Flags) (*State, error) { return c.askState(ctx, n) }
	s.visible.Ask = func(ctx context.Context, _ nodes.Flags) (time.Time, error) { return c.awaitVisible(ctx, n) }
	s.connected.Ask = func(ctx context.Context, _ nodes.Flags) (struct{}, error) { return struct{}{}, connectTwice(ctx, n) }
	return s
}

// A State describes the commits that a primary showed at one moment. It is immutable.
type State struct {
	node     *nodes.Node
	inserted wal.Position // the insert position, which is after all these commits
	snapshot []byte       // as returned by pg_current_snapshot
}

// Inserted returns the position that a replica must have replayed.
func (s *State) Inserted() wal.LSN { return s.inserted.LSN }

// Leads reports whether s comes from the primary and the timeline of r. s may be nil.
func (s *State) Leads(r *nodes.Routes) bool {
	return s != nil && s.node == r.Primary && s.inserted.Timeline == r.View.Timeline && !r.Guess
}

// CurrentState returns a state that the primary had during this call, or nil if there is no answer.
func (c *Checker) CurrentState(ctx context.Context) *State {
	n := c.nodes.Routes().Primary
	if n == nil {
		return nil
	}
	state, _, err := c.of(n).state.Join(c.nodes, 0).Await(ctx)
	if err != nil {
		return nil
	}
	return state
}

// askState asks the primary n for its state. A node in recovery answers with an error.
func (c *Checker) askState(ctx context.Context, n *nodes.Node) (*State, error) {
	conn, err := acquireSoon(ctx, n)
	if err != nil {
		return nil, err
	}
	defer n.GiveBack(conn, nil)
	call := n.NewCall(conn)
	call.Committed, call.Shown, call.Relaxed = true, true, true
	if err := nodes.Exchange(ctx, conn); err != nil {
		return nil, err
	}
	c.nodes.PrimarySnapshot().Update(call.CommitTimeline, call.Snapshot)
	return &State{n, wal.Position{Timeline: call.CommitTimeline, LSN: call.CommitLSN}, bytes.Clone(call.Snapshot)}, nil
}

// Strong reads wait for a commit that the primary hides, with pauses that double up to longestHiddenPause.
// After that the primary answers them, without this commit.
const longestHiddenPause = 10 * time.Millisecond

// awaitVisible waits until the primary shows all commits that the replica n shows at the time of the call.
// connectedAt is when the connection for the query was made. The replica has been running since then.
func (c *Checker) awaitVisible(ctx context.Context, n *nodes.Node) (connectedAt time.Time, err error) {
	conn, err := acquireSoon(ctx, n)
	if err != nil {
		return time.Time{}, err
	}
	defer n.GiveBack(conn, nil)
	call := n.NewCall(conn)
	call.Look = true
	if err := nodes.Exchange(ctx, conn); err != nil {
		return time.Time{}, err
	}
	if !call.Sight.Recovering {
		n.Probe()
		return time.Time{}, ErrUnconfirmed
	}
	l := snapshot.Replica{Timeline: c.nodes.View().Timeline, XMin: call.Sight.XMin, XMax: call.Sight.XMax}
	for pause := 100 * time.Microsecond; !c.isVisible(ctx, conn, &l); pause *= 2 {
		if pause > longestHiddenPause || !conn.Idle() || wait.For(ctx, pause) != nil {
			return time.Time{}, ErrUnconfirmed
		}
	}
	return conn.Born(), nil
}

// isVisible reports whether the primary certainly shows all commits in l, a snapshot of a replica. If
// transactions are still running on the primary, it asks this replica on conn whether they have committed.
func (c *Checker) isVisible(ctx context.Context, conn *pool.Conn, l *snapshot.Replica) bool {
	if c.nodes.PrimarySnapshot().Includes(l) {
		return true
	}
	state := c.CurrentState(ctx)
	if state == nil || state.inserted.Timeline != l.Timeline {
		return false
	}
	running := l.HiddenBy(state.snapshot)
	if len(running) == 0 {
		return true
	}
	uncommitted, err := snapshot.QueryUncommitted(ctx, conn, 0, running)
	l.Exclude(uncommitted)
	return err == nil && len(l.HiddenBy(state.snapshot)) == 0
}

// connectTwice makes sure that n has one connection for a read, and one for awaitVisible. The result of
// awaitVisible is useless if its connection is younger than the read.
func connectTwice(ctx context.Context, n *nodes.Node) error {
	first, err := acquireSoon(ctx, n)
	if err != nil {
		return err
	}
	defer n.GiveBack(first, nil)
	second, err := acquireSoon(ctx, n)
	if err == nil {
		n.GiveBack(second, nil)
	}
	return err
}

// acquireSoon takes a connection for a query. It fails after ConnWait.
func acquireSoon(ctx context.Context, n *nodes.Node) (*pool.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, ConnWait)
	defer cancel()
	return n.Borrow(ctx)
}

// takePermit waits until one more strong read may take a connection to n. It returns false if ctx
// ends or the cluster changes meanwhile.
func (c *Checker) takePermit(ctx context.Context, n *nodes.Node, q *queries) bool {
	if len(q.permits) == 0 && n.Conns().Open < 2 {
		if _, _, err := q.connected.Join(c.nodes, 0).Await(ctx); err != nil {
			return false
		}
	}
	select {
	case q.permits <- struct{}{}:
		return true
	case <-c.nodes.Routes().Replaced:
	case <-ctx.Done():
	}
	return false
}
