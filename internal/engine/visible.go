package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/heliosdb/helios/internal/fault"
	"github.com/heliosdb/helios/internal/nodes"
	"github.com/heliosdb/helios/internal/session"
	"github.com/heliosdb/helios/internal/snapshot"
	"github.com/heliosdb/helios/pool"
)

// This file prevents a session from reading an older state on the primary than it has read on a
// replica before. Package snapshot says how that can happen.

// errHidden means that the primary does not show yet what the session has read on a replica.
var errHidden = errors.New("the primary does not show yet what the session has read on a replica, because the commit waits for a synchronous standby")

// mustCheckVisible reports whether the primary must prove, before it executes q, that it shows
// what the session has read on replicas.
func (c *Cluster) mustCheckVisible(q *query) bool {
	weakRead := !q.writes() && !q.writingTx && q.level.Kind != LevelSession && q.level.Kind != LevelStrong
	if q.session == c.ledger.Shared() || weakRead || q.options.Node != "" || q.stmt.Count == 0 {
		return false
	}
	l := q.session.OnReplica().Load()
	if l.XMax == 0 {
		return false
	}
	// After a failover no check is needed: the new primary shows everything that it has replayed.
	if l.Timeline < c.nodes.View().Timeline || c.nodes.PrimarySnapshot().Includes(&l) {
		q.session.OnReplica().Replace(l, snapshot.Replica{})
		return false
	}
	return true
}

// checkVisible asks the primary for its snapshot, in an additional round trip. Only two kinds of
// statements need this: those that cannot be repeated, and those on a connection that the Conn keeps
// between statements. checkVisible returns errHidden if the primary does not show what the session has
// read.
func (r *run) checkVisible(ctx context.Context) error {
	call := r.place.node.NewCall(r.conn)
	call.Committed, call.Shown = true, true
	if err := nodes.Exchange(ctx, r.conn); err != nil {
		return err
	}
	return r.isVisible(call)
}

// isVisible checks the snapshot in the answer to call. It returns errHidden if the primary does
// not show what the session has read.
func (r *run) isVisible(call *pool.Call) error {
	r.dc.cluster.nodes.PrimarySnapshot().Update(call.CommitTimeline, call.Snapshot)
	session := r.q.session
	l := session.OnReplica().Load()
	if call.CommitTimeline <= l.Timeline {
		if r.hiddenXIDs = l.HiddenBy(call.Snapshot); len(r.hiddenXIDs) > 0 {
			return errHidden
		}
	}
	session.OnReplica().Replace(l, snapshot.Replica{})
	return nil
}

// awaitVisible waits a moment before the next attempt, because the primary does not show yet what
// the session has read. It returns an error after failover_wait.
func (r *run) awaitVisible(ctx context.Context, t *tries) error {
	c := r.dc.cluster
	if c.excludeUncommitted(ctx, r.q.session, r.hiddenXIDs) {
		return nil
	}
	if t.hidden++; t.hidden <= shortPauses { // most commits become visible within a millisecond
		if c.nodes.Pause(ctx, shortPause<<t.hidden, nil, errHidden) == nil {
			return nil
		}
	}
	return c.nodes.Wait(ctx, &t.Patience, c.nodes.Routes().Replaced, fault.Unsent("", fmt.Errorf("%w: %w", fault.ErrNoPrimary, errHidden)))
}

// The first pauses are 200 µs, 400 µs and so on.
const (
	shortPause  = 100 * time.Microsecond
	shortPauses = 5
)

// excludeUncommitted finds out which of xids the session cannot have seen, such as transactions
// that run for a long time. It asks a replica that has replayed everything that the session has
// seen. If a transaction has not committed there, the session has not seen it. excludeUncommitted
// returns true if this holds for all of xids.
func (c *Cluster) excludeUncommitted(ctx context.Context, session *session.State, xids []uint64) bool {
	l := session.OnReplica().Load()
	for _, n := range c.nodes.Routes().Current {
		conn, err := n.Borrow(ctx)
		if err != nil {
			continue
		}
		uncommitted, err := snapshot.QueryUncommitted(ctx, conn, l.At, xids)
		n.GiveBack(conn, nil)
		if err != nil || uncommitted == nil {
			continue
		}
		next := l
		next.Exclude(uncommitted)
		session.OnReplica().Replace(l, next)
		return len(uncommitted) == len(xids)
	}
	return false
}

// awaitVisibleHeld does the same as checkVisible and awaitVisible for a statement on a kept
// connection. It does nothing in an open transaction, whose isolation level determines what it
// sees.
func (r *run) awaitVisibleHeld(ctx context.Context) error {
	dc, t := r.dc, tries{}
	c := dc.cluster
	for dc.heldNode == c.nodes.Routes().Primary && dc.held.TxStatus() == 'I' && c.mustCheckVisible(&r.q) {
		err := r.checkVisible(ctx)
		if errors.Is(err, errHidden) {
			err = r.awaitVisible(ctx, &t)
		} else if _, lost := errors.AsType[*pool.LostError](err); lost {
			return dc.loseSession(err)
		}
		if err != nil {
			if dc.tx != nil {
				dc.tx.failed = true // the transaction must not continue without its first statement
			}
			return fault.Unsent(dc.heldNode.Name(), fault.Interrupted(ctx, err))
		}
	}
	return nil
}
