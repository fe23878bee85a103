package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
)

// This file keeps consistency=global for the later statements of a read-only transaction on a replica. If the replica
// falls behind, the transaction begins again on the primary. With read committed the application cannot notice that,
// unless the transaction is bound to its node. So it also moves before a statement that would bind it.

// bindsToNode reports whether a later statement of the transaction can notice it if the transaction begins
// again on another node after q: by a cursor, a savepoint, a setting that is not repeated, or now().
func (q *query) bindsToNode() bool {
	s := q.stmt
	if s.Is(router.OnlySets) && q.batch == nil {
		return s.Is(router.UsesTransactionTime)
	}
	onlyReads := s.Class == router.Read && !s.EndsWithTx && !s.Footprint.Sets && !s.HasUnknown()
	return !onlyReads || s.Is(router.UsesTransactionTime)
}

// longestWaitInTx limits catch_up in a transaction that can move. Replay may be waiting for the end of this very
// transaction (ResolveRecoveryConflictWithVirtualXIDs in standby.c), and all other reads then wait too.
const longestWaitInTx = 100 * time.Millisecond

// mustLeaveForGlobal reports whether the transaction must continue on the primary before q.
func (t *tx) mustLeaveForGlobal(ctx context.Context, q *query) (bool, error) {
	switch {
	case t.hasSnapshot():
		return false, nil // as on one server, it sees the commits before its first read
	case q.bindsToNode() && !t.bound && !t.oneSnapshot:
		_, err := t.askPosition(ctx)
		return err == nil && !t.hasSnapshot(), err
	case q.stmt.Is(router.OnlySets|router.Savepoint) && q.stmt.Verb != "SELECT": // SELECT set_config(…) takes a snapshot
		return false, nil
	}
	c := t.dc.cluster
	mayMove := c.config.fallsBack() && (t.reads == 0 || !t.bound)
	limit := c.config.FailoverWait
	switch {
	case !mayMove:
	case c.chooser.waiters.Outlook(c.nodes.Routes(), q.catchUp) == nodes.InTime:
		limit = min(q.catchUp, longestWaitInTx)
	default:
		limit = 0
	}
	fresh, err := t.awaitCommits(ctx, limit, mayMove)
	switch {
	case err != nil || fresh:
		return false, err
	case mayMove:
		return true, nil
	default:
		return false, fault.Unsent(t.dc.heldNode.Name(), fmt.Errorf(
			"%w: the read-only transaction cannot leave its replica, which is not known to have all commits: repeat the transaction", fault.ErrNoReplica))
	}
}

// hasSnapshot reports whether all further statements use the snapshot of an earlier read.
func (t *tx) hasSnapshot() bool { return t.oneSnapshot && t.reads > 0 }

// awaitCommits waits until the replica of the transaction has replayed all commits before the call, at most for
// limit. It reports whether the next statement may run there.
func (t *tx) awaitCommits(ctx context.Context, limit time.Duration, mayMove bool) (bool, error) {
	c, n := t.dc.cluster, t.dc.heldNode
	end, callers := c.ledger.AllCommits(ctx)
	answered := callers > 0
	fresh := func() bool {
		r := c.nodes.Routes()
		onTimeline := answered && r.View.Timeline == end.Timeline && slices.Contains(r.Current, n)
		return onTimeline && max(n.Replayed(), t.replayed) >= end.LSN
	}
	begun := time.Now()
	var wait tries
	wait.limitCatchUp(ctx, begun, limit, mayMove)
	if t.oneSnapshot { // a question inside the transaction would take its snapshot
		if answered && !fresh() {
			c.chooser.waiters.Await(ctx, c.nodes.Routes(), end.LSN, wait.catchUpBy, wait.catchUp)
		}
		return fresh(), nil
	}
	for !fresh() {
		call, err := t.askPosition(ctx)
		if err != nil || t.oneSnapshot {
			return t.hasSnapshot(), err
		}
		if call.Recovering && n.Vouches(t.dc.held, call) {
			t.replayed = call.Position
		}
		left := time.Until(wait.catchUpBy)
		if fresh() || !answered || left <= 0 {
			return fresh(), nil
		}
		if err := c.nodes.Pause(ctx, min(max(time.Since(begun)/8, nodes.PollPause), left), nil, errAllBehind); err != nil {
			return false, err
		}
	}
	return true, nil
}

// askPosition asks the node of the transaction for its position, inside the transaction. The answer has
// the real isolation level, which a role or SET LOCAL may have chosen.
func (t *tx) askPosition(ctx context.Context) (*pool.Call, error) {
	dc := t.dc
	if err := dc.settle(ctx); err != nil {
		return nil, err
	}
	n := dc.heldNode
	call := n.NewCall(dc.held)
	call.Check, call.CommitsNothing = true, true
	err := nodes.Exchange(ctx, dc.held)
	if _, lost := errors.AsType[*pool.LostError](err); lost {
		n.Blame(err)
		return nil, dc.loseSession(err)
	}
	if err != nil && !fault.IsServerError(err) {
		err = fault.Unsent(n.Name(), fault.Interrupted(ctx, err))
	}
	t.oneSnapshot = t.oneSnapshot || (call.HasPosition && dc.held.OneSnapshot())
	return call, err
}
