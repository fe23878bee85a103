package engine

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/ledger"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/outcome"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/wal"
)

// A Tx is a transaction whose commit can have a context.
type Tx interface {
	driver.Tx
	CommitContext(ctx context.Context) error
}

// A txHandle implements Tx. When the transaction has ended, the Conn reuses its tx. The handle
// therefore drops the tx, so that a late Commit or Rollback cannot end another transaction.
type txHandle struct {
	tx *tx // nil after Commit or Rollback
}

// Commit implements driver.Tx. Like pgx/stdlib, it waits until the context of BeginTx ends. After the end of the
// transaction it returns sql.ErrTxDone.
func (h *txHandle) Commit() error {
	if h.tx == nil {
		return sql.ErrTxDone
	}
	return h.CommitContext(h.tx.ctx)
}

// CommitContext is like Commit, with another context.
func (h *txHandle) CommitContext(ctx context.Context) error {
	t := h.tx
	if t == nil {
		return sql.ErrTxDone
	}
	trace := t.newTrace("COMMIT")
	err := t.tryCommit(ctx)
	trace.end(t.ctx, err)
	h.release()
	return err
}

// Rollback implements driver.Tx. It always succeeds. If the server does not answer, the driver
// closes the connection, and the server rolls the transaction back.
func (h *txHandle) Rollback() error {
	t := h.tx
	if t == nil {
		return nil
	}
	trace := t.newTrace("ROLLBACK")
	t.tryRollback()
	trace.end(t.ctx, nil)
	h.release()
	return nil
}

// release empties the ended transaction and keeps it in the Conn for reuse.
func (h *txHandle) release() {
	dc := h.tx.dc
	clear(h.tx.stmts)
	*h.tx = tx{stmts: h.tx.stmts[:0]}
	dc.freeTx, h.tx = h.tx, nil
}

// errEndedBySQL has the text of lib/pq.
var errEndedBySQL = errors.New("pq: unexpected transaction status idle: a statement has ended the transaction before Commit")

// tryCommit is Commit without the tracer.
func (t *tx) tryCommit(ctx context.Context) error {
	dc := t.dc
	defer t.end()
	t.leaveReplica()
	switch {
	case !t.begun && !t.failed:
		return nil
	case dc.held == nil:
		return fault.Unsent("", fmt.Errorf("%w: %w", fault.ErrNotCommitted, fault.ErrSessionLost))
	case t.failed:
		t.rollback()
		return pgx.ErrTxCommitRollback
	}
	if err := dc.settleAnyway(ctx); err != nil {
		return err
	}
	switch status := dc.held.TxStatus(); {
	case status == 'E':
		t.rollback()
		return pgx.ErrTxCommitRollback
	case status == 'I' && dc.cluster.config.Dialect != nil:
		t.rollback()
		return errEndedBySQL
	}
	return t.commit(ctx)
}

// commit sends COMMIT, with the queries about the commit, and returns the result.
func (t *tx) commit(ctx context.Context) error {
	dc := t.dc
	conn, n := dc.held, dc.heldNode
	call := n.NewCall(conn)
	call.End = pool.HelperCommit
	if t.wrote && dc.cluster.config.ResolveAll && t.lacksIdentity() {
		call.Identify, call.Assign, call.CommitApart = true, t.notifies, true
	}
	call.Committed = t.wrote && dc.cluster.config.LSN == ledger.Eager
	call.Relaxed = t.hidesSet // a deferred trigger runs after the query for the durability
	var deferredOn wal.Timeline
	unwritten := !t.unidentified && provesNoWrite(t.identity)
	mayDefer := call.Committed && !t.invalidates && !call.Relaxed && !unwritten
	if routes := dc.cluster.nodes.Routes(); mayDefer && routes.Primary == n && !dc.cluster.ledger.WriteAsksPosition(t.session) {
		call.Committed, deferredOn = false, routes.View.Timeline
	}
	call.Shown = dc.cluster.nodes.PrimarySnapshot().Requested()
	call.Durability = t.wrote && t.setsLocal
	call.Confirm = t.wrote && (conn.Touched() || !conn.Warns())
	var stamp ledger.QueryStamp
	if call.Committed {
		stamp = dc.cluster.ledger.Stamp()
	}
	watchdog := n.Watch(conn)
	err := conn.Send(ctx)
	if err == nil {
		err = conn.Drain(ctx)
	}
	watchdog.End()
	defer t.releaseConn()
	mode := commitMode(conn, call, t.setsLocal)
	t.setsLocal = t.setsLocal || conn.Touched()
	switch {
	case err != nil:
		dc.ownBlock = true // if COMMIT was not sent, the next statement rolls back
		result := t.lostCommit(ctx, n, call, mode, err)
		t.invalidatePrepared(n, call)
		return result
	case outcome.Failed(call):
		dc.ownBlock = call.CommitApart
		if t.wrote && t.session != nil { // a deferred constraint has met the rows of others
			dc.cluster.ledger.SawOutside(t.session)
		}
		return call.Err
	case call.EndTag != "COMMIT":
		return pgx.ErrTxCommitRollback
	}
	t.invalidatePrepared(n, call)
	if !t.wrote {
		t.stateOnReplica = t.onReplica && t.leftSetting(ctx, conn)
		return nil
	}
	return dc.cluster.ledger.Acknowledged(&ledger.Write{
		Node: n, Session: t.session, Call: call, Commit: mode, Stamp: stamp, DeferredOn: deferredOn, Unwritten: unwritten, Footprint: t.footprint, Stmts: t.stmts,
	})
}

// lacksIdentity reports whether the known identity of the transaction could not decide a lost commit.
func (t *tx) lacksIdentity() bool {
	if t.unidentified {
		return true
	}
	neverAsked := t.identity.At.LSN == 0
	return t.identity.XID == 0 && (t.notifies || neverAsked)
}

// lostCommit returns the result of a COMMIT that ended with err, without its complete answer.
func (t *tx) lostCommit(ctx context.Context, n *nodes.Node, call *pool.Call, mode pool.CommitMode, err error) error {
	c := t.dc.cluster
	l := outcome.Call{Node: n, Session: t.session, Answers: call, Effect: outcome.CommitsAtEnd, EndsTx: true, PID: t.dc.held.PID(), OwnSyncCommit: t.setsLocal, Mode: mode}
	if !t.wrote {
		l.Effect = outcome.CommitsNothing
	}
	switch {
	case call.Identify:
		l.ID = call.Identity
	case !t.unidentified && (t.identity.XID != 0 || !t.notifies):
		l.ID = t.identity
	}
	if _, broken := errors.AsType[*pool.LostError](err); broken {
		n.Blame(err)
		if t.dc.pinned {
			t.dc.loseSession(err) //nolint:errcheck // the next statement returns it
		} else {
			t.releaseConn()
		}
	}
	return c.lost.Outcome(ctx, &l, err)
}

// invalidatePrepared makes all connections prepare their statements again if the transaction has
// changed a table. Call it after the COMMIT: until then, other connections can still prepare
// statements for the old table.
func (t *tx) invalidatePrepared(n *nodes.Node, commit *pool.Call) {
	if t.invalidates {
		t.dc.cluster.ledger.SchemaChanged(n, commit)
	}
}
