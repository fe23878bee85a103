package helios

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/heliosdb/helios/wal"
)

// locate chooses a node for q and stores it in p. If there is none, it waits until there is one, failover_wait has
// passed, or ctx ends.
func (c *Cluster) locate(ctx context.Context, q *query, t *tries, p *place) error {
	for {
		r := c.routes.Load()
		if !r.view.Settled && c.now().Before(c.known) { // a node that has not answered yet may be the newer primary
			if err := c.waitKnown(ctx, r.replaced); err != nil {
				return err
			}
			continue
		}
		err := c.decide(r, q, t, p)
		if err == nil {
			return nil
		}
		if t.canWait(q, err) {
			c.catchUp(ctx, r, q, t, p.minLSN, err)
			continue
		}
		if errors.Is(err, errUnknownPosition) && c.locateWrites(ctx, q.session, t, longestTurn) {
			continue // the read can use a replica
		}
		if !c.worthWaiting(q, err) {
			return withNodes(err, r)
		}
		if errors.Is(err, errStillBehind) && q.level.kind != levelBounded {
			t.sees = wal.Position{Timeline: r.view.Timeline, LSN: p.minLSN} // the read need not see later writes of other sessions
		}
		news, away := c.turnedAway(r, t)
		if away != nil {
			return away
		}
		if err := c.wait(ctx, t, news, err); err != nil {
			return withNodes(err, r)
		}
		t.behind, t.tried = 0, t.tried[:0]
	}
}

// withNodes adds the states of all nodes to an error that means that no replica is suitable.
func withNodes(err error, r *routes) error {
	if !errors.Is(err, errNoneSuitable) && !errors.Is(err, errOffTimeline) {
		return err
	}
	return fmt.Errorf("%w: %s", err, r.describe())
}

// locateWrites finds out the positions of all writes of the session so far. If it succeeds, it sets
// t.located, and the read does not wait for the positions of later writes. locateWrites fails while
// the application has borrowed a connection from the driver, because it may be writing there.
func (c *Cluster) locateWrites(ctx context.Context, session *Session, t *tries, turn time.Duration) bool {
	t.located = session.lent.Load() == 0 && c.learnPosition(ctx, session, turn) == nil
	return t.located
}

// learnPosition is for a session with writes whose positions are unknown. It asks the primary for a
// position that covers these writes. If several callers need the position of Cluster.dbSession at
// the same time, one of them asks. The others wait for the answer, but not longer than the duration
// in turn.
func (c *Cluster) learnPosition(ctx context.Context, session *Session, turn time.Duration) error {
	wanted := session.unlocated.Load()
	if session == &c.dbSession {
		defer c.awaitTurn(ctx, turn)()
	}
	if session.locatedUpTo.Load() >= wanted {
		return nil // the question of another caller has covered these writes
	}
	return c.askForPosition(ctx, session)
}

// longestTurn limits how long a read without catch_up waits while another caller asks for the
// position.
const longestTurn = 50 * time.Millisecond

// awaitTurn waits until no other caller is asking for the position of Cluster.dbSession. The caller
// may then ask, and must call end after that. awaitTurn waits for limit at most, because the
// connection of the other caller may hang.
func (c *Cluster) awaitTurn(ctx context.Context, limit time.Duration) (end func()) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case c.asking <- struct{}{}:
		return func() { <-c.asking }
	case <-timer.C:
	case <-ctx.Done():
	}
	return func() {}
}

// askForPosition does the work of learnPosition() for one caller.
func (c *Cluster) askForPosition(ctx context.Context, session *Session) error {
	r := c.routes.Load()
	n := cmp.Or(r.primary, r.readablePrimary)
	if n == nil {
		return errUnknownPosition
	}
	conn, err := n.pool.Acquire(ctx, nil)
	if err != nil {
		return err
	}
	defer n.giveBack(conn, nil) // after the last use of call, which belongs to the connection
	asked := c.ask()
	count, _ := session.unlocatedWrites()
	guard := c.guard(n, conn)
	call := c.newCall(conn)
	call.Committed, call.Relaxed = true, session.mayBeUnflushed()
	err = exchange(ctx, conn)
	guard.end()
	if err != nil || call.CommitLSN == 0 {
		return errUnknownPosition
	}
	if err := c.recordCommit(n, session, call, count, asked); err != nil {
		return err
	}
	if session.locatedUpTo.Load() < count {
		return errUnknownPosition // the answer came from another timeline than that of the cluster
	}
	return nil
}

// waitKnown waits for newer routes, but only until the time in Cluster.known. That time depends on
// probe_timeout, not on failover_wait.
func (c *Cluster) waitKnown(ctx context.Context, changed <-chan struct{}) error {
	timer := time.NewTimer(c.known.Sub(c.now()))
	defer timer.Stop()
	select {
	case <-changed:
	case <-timer.C:
	case <-ctx.Done():
		return interrupted(ctx, unsent("", fmt.Errorf("%w: not every node has answered yet", ErrNoPrimary)))
	case <-c.ended.Done():
		return unsent("", ErrClosed)
	}
	return nil
}

// worthWaiting reports whether q should wait after the error err, because a node may become
// suitable within failover_wait. With replica_fallback=error, a read waits in two cases: until a
// replica has caught up, or until a primary has returned the position of earlier writes. The read
// does not wait if there is no replica, or if the application must first give back a connection
// that it has borrowed from the driver.
func (c *Cluster) worthWaiting(q *query, err error) bool {
	if errors.Is(err, ErrNoReplica) && c.config.ReplicaFallback == FallbackError {
		return errors.Is(err, errStillBehind) || errors.Is(err, errUnknownPosition) && q.session.lent.Load() == 0
	}
	return errors.Is(err, ErrNoPrimary) || errors.Is(err, ErrNoReplica) || errors.Is(err, ErrSplitBrain)
}

// waitPoll is the shortest pause before the next attempt. Polling is needed because some changes
// cause no new view, for example when a replica catches up or a node accepts connections again.
const waitPoll = 5 * time.Millisecond

// wait pauses before the next attempt. When failover_wait has passed, it returns the error in the
// parameter why.
func (c *Cluster) wait(ctx context.Context, t *tries, changed <-chan struct{}, why error) error {
	now := time.Now()
	c.routes.Load().need()
	if t.deadline.IsZero() {
		t.deadline = now.Add(c.config.FailoverWait)
		c.counts.waits.Add(1)
		c.prober.Kick("") // a probe may find a suitable node now
	}
	if !now.Before(t.deadline) {
		if t.last != nil && !errors.Is(why, t.last) {
			return fmt.Errorf("%w (last attempt: %w)", why, t.last)
		}
		return why
	}
	pause := min(waitPoll<<min(t.stalls, 5), t.deadline.Sub(now)) // longer pauses for a node that accepts no connections
	timer := time.NewTimer(pause)
	defer timer.Stop()
	select {
	case <-changed:
	case <-timer.C:
	case <-ctx.Done():
		return interrupted(ctx, why)
	case <-c.ended.Done():
		return unsent("", ErrClosed)
	}
	return nil
}

// lastRetryPause is the pause before the last attempt to send a statement. On a busy machine, a
// server that was shut down needed 110 ms to end its last sessions.
const lastRetryPause = 250 * time.Millisecond

// pauseBeforeLastRetry waits for lastRetryPause. Connections often break in groups, and a
// connection that is about to break still looks usable.
func (c *Cluster) pauseBeforeLastRetry(ctx context.Context) {
	timer := time.NewTimer(lastRetryPause)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	case <-c.ended.Done():
	}
}
