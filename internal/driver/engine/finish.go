package engine

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/ledger"
	"github.com/heliosdb/helios/internal/driver/outcome"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
)

// announce is called before the application gets the first result of a call. From then on, it may know of a
// write or a row, and expect to read it elsewhere.
func (r *run) announce() {
	if r.q.monotonic && !r.released {
		r.announceRead()
	}
	switch {
	case r.place.replica, r.q.guarded:
	case !r.conn.Result().Whole || r.released:
	case r.conn.Idle():
		r.recorded, r.result = true, r.outcome(r.conn.Result())
	default:
		r.openIn = r.dc.cluster.ledger.BeginWrite(r.place.node, r.q.session)
	}
}

// announceRead records what a read of a session has seen, if the end of its answer has already arrived.
func (r *run) announceRead() {
	switch call, book := r.conn.Result(), r.dc.cluster.ledger; {
	case !call.Look:
	case r.conn.LookAhead():
		r.boundNoted = true
		book.Read(r.place.node, r.generation, r.q.session, &call.Sight)
	default:
		r.openRead = book.BeginRead(r.q.session)
	}
}

// finish ends a call. err is nil if the call was read to its end. finish gives the connection back
// and returns the result for the application.
func (r *run) finish(ctx context.Context, err error) error {
	if r.q.raw || r.trace != nil {
		r.tag = string(r.conn.Result().Tag)
		r.trace.completed(r.tag)
	}
	switch {
	case r.released:
	case r.recorded:
		err = cmp.Or(err, r.result)
		r.release()
	case err != nil:
		err = r.broke(ctx, err)
	default:
		err = r.outcome(r.conn.Result())
		r.release()
	}
	for _, s := range r.openIn {
		s.EndWrite()
	}
	if r.openRead {
		if err != nil { // its position has not arrived
			r.dc.cluster.ledger.SawOutside(r.q.session)
		}
		r.q.session.EndRead()
	}
	r.trace.end(ctx, err)
	return err
}

// outcome returns the result of a statement whose answer is complete. It records what the session
// has written and read.
func (r *run) outcome(call *pool.Call) error {
	if outcome.Failed(call) {
		if (r.place.replica || r.q.guarded) && fault.RefusedByStandby(call.Err) {
			r.q.stmt.Learn() // too late for this call
		}
		if r.q.batch != nil {
			r.recordServerError()
		} else {
			r.recordPartialCommit(call)
		}
		return call.Err
	}
	r.recordExecution()
	c, q, tx := r.dc.cluster, &r.q, r.dc.tx
	if tx != nil && call.Identify {
		tx.identity = call.Identity
	}
	if call.Look && !r.boundNoted {
		c.ledger.Read(r.place.node, r.generation, q.session, &call.Sight)
	}
	switch {
	case !q.writes() && r.place.unlocated != 0 && call.CommitLSN != 0:
		return c.ledger.Located(r.place.node, q.session, call, r.place.unlocated, r.stamp)
	case !q.writes(), q.stmt.Is(router.EndsWithSession):
		return nil
	case r.unwritten && !call.Warned:
		r.recordUnwritten()
		return nil
	case q.stmt.ByCatalog && tx == nil && call.Identify && call.CommitLSN != 0:
		return r.calledFunctions(call)
	case !call.Warned && tx != nil && r.mayHaveCommitted(call):
		c.ledger.WroteAtUnknownLSN(r.place.node, q.session, pool.CommitUnknown) // Rollback would record nothing
		return nil
	case !call.Warned && (tx != nil || (q.stmt.TxControl && r.conn.TxStatus() != 'I')):
		return nil // the transaction is still open
	default:
		return c.ledger.Acknowledged(&ledger.Write{
			Node: r.place.node, Session: q.session, Call: call, Stamp: r.stamp, DeferredOn: r.deferredOn, Footprint: q.stmt.Footprint, Stmt: q.stmt,
			Commit: commitMode(r.conn, call, q.setsLocal()), Unwritten: tx == nil && call.Identify && provesNoWrite(call.Identity),
		})
	}
}

// provesNoWrite reports whether the server has answered that a transaction has no ID.
func provesNoWrite(id pool.Identity) bool { return id.XID == 0 && id.At.LSN != 0 }

// mayHaveCommitted reports whether a statement in a transaction of BeginTx has committed: it was a COMMIT, or follows one.
func (r *run) mayHaveCommitted(call *pool.Call) bool {
	return r.conn.TxStatus() == 'I' || call.TextCommitted || bytes.HasPrefix(call.Tag, []byte("COMMIT"))
}

// commitMode returns what the commit in call has waited for. setsLocal means that its transaction may have
// changed the setting.
func commitMode(conn *pool.Conn, call *pool.Call, setsLocal bool) pool.CommitMode {
	switch {
	case setsLocal && !call.Durability:
		return pool.CommitUnknown
	case call.Commit != pool.CommitUnknown || conn.Touched():
		return call.Commit
	default:
		return conn.CommitMode()
	}
}

// calledFunctions returns the result of a statement on the primary that calls functions. According
// to the catalog, these functions only read. If the statement has no transaction ID, it has written
// nothing. Otherwise the catalog was wrong, and the text of the statement counts as a write from
// then on. An ID that the driver has had assigned proves nothing.
func (r *run) calledFunctions(call *pool.Call) error {
	c, n, session := r.dc.cluster, r.place.node, r.q.session
	if call.Identity.XID != 0 {
		if !call.Assign {
			r.q.stmt.Learn()
		}
		if err := c.ledger.Acknowledged(&ledger.Write{Node: n, Session: session, Call: call, Commit: call.Commit, Stamp: r.stamp}); err != nil {
			return err
		}
	}
	switch {
	case r.place.unlocated != 0:
		return c.ledger.Located(n, session, call, r.place.unlocated, r.stamp)
	case session != c.ledger.Shared():
		c.ledger.Read(n, 0, session, &pool.Sight{At: call.CommitLSN, Timeline: call.CommitTimeline})
	}
	return nil
}

// errResultLost means that a statement has committed, but that nothing is known of its result.
var errResultLost = errors.New("the statement has committed, but the connection broke before its result arrived")

// recordExecution updates statistics and prepared statements after a successful statement.
func (r *run) recordExecution() {
	if r.q.stmt.Deallocates {
		r.conn.ForgetAll()
	}
	switch {
	case !r.q.stmt.Invalidates:
		if r.dc.alters && r.conn.TxStatus() == 'I' { // others see the change only after the COMMIT
			r.dc.alters = false
			r.dc.cluster.ledger.SchemaChanged(r.place.node, r.conn.Result())
		}
	case r.q.stmt.Class == router.Session:
		r.conn.ForgetStatements() // a setting such as search_path affects only this connection
	default:
		r.dc.alters = r.dc.tx == nil && r.conn.TxStatus() != 'I'
		r.dc.cluster.ledger.SchemaChanged(r.place.node, r.conn.Result())
	}
	r.place.node.Executed(r.dc.number, r.q.writes())
	r.countRead()
}

// broke ends a call that failed with err, without its complete answer. It gives the connection
// back. It returns the result for the application, which is nil if the statement has committed.
func (r *run) broke(ctx context.Context, err error) error {
	dc, n := r.dc, r.place.node
	if errors.Is(err, pool.ErrCopy) {
		r.release()
		return fault.Sent(n.Name(), err)
	}
	l := r.lostCall()
	lost, broken := errors.AsType[*pool.LostError](err)
	if broken {
		n.Blame(err)
	}
	var sessionLost error
	if broken && dc.held == r.conn {
		r.released = true
		r.watchdog.End()
		n.End(0)
		sessionLost = dc.loseSession(err)
	} else {
		r.release()
	}
	result := dc.cluster.lost.Outcome(ctx, &l, err)
	if r.absentFrom == nil { // an earlier lost attempt may have set it; the call can be repeated only in that history
		r.absentFrom = l.AbsentFrom
	}
	switch {
	case result == nil:
		r.committed, r.resultLost = true, !l.Answers.Completed
		r.recordExecution()
		return nil
	case fault.IsServerError(result):
		r.recordPartialCommit(l.Answers)
	}
	switch {
	case sessionLost == nil:
		return result
	case dc.tx != nil && !r.q.stmt.TxControl:
		return sessionLost
	default:
		return &router.RouteError{Node: n.Name(), Sent: lost.Sent, Err: fmt.Errorf("%w: %w", fault.ErrSessionLost, result)}
	}
}

// lostCall describes the statement for package outcome. Call it before the connection is given back.
func (r *run) lostCall() outcome.Call {
	stmt, call := r.q.stmt, r.conn.Result()
	l := outcome.Call{
		Node: r.place.node, Session: r.q.session, Answers: call, Effect: outcome.CommitsAtEnd, Listens: r.touchedBefore || stmt.UsesState,
		ID: call.Identity, PID: r.conn.PID(), OwnSyncCommit: r.conn.Touched(), Mode: commitMode(r.conn, call, r.q.setsLocal()),
	}
	if l.ID.XID == 0 && stmt.Is(router.MayNotify) {
		l.ID = pool.Identity{}
	}
	switch {
	case r.q.repeatable():
		l.Effect = outcome.ReadsOnly
	case r.inOpenTx(), r.unwritten:
		l.Effect = outcome.CommitsNothing
	case stmt.Is(router.EndsWithSession):
		l.Effect = outcome.ChangesSession
	case call.End == pool.HelperNone && mayCommitEarly(stmt, call):
		l.Effect = outcome.CommitsOnTheWay
	}
	return l
}

// inOpenTx reports whether the statement is part of a transaction and does not end it.
func (r *run) inOpenTx() bool {
	return (r.dc.tx != nil || r.inBlock) && !r.q.stmt.TxControl
}

// wasNotExecuted reports whether the error of a call has come before the execution of the statement.
func (r *run) wasNotExecuted(call *pool.Call) bool {
	return (r.prepared == nil && r.q.stmt.Count == 1) || call.ErrAt == pool.StageBefore || call.ErrAtBind
}

// mayShowData reports whether the error of a call may depend on the rows of the server, as a duplicate key does. The
// application may then expect to find these rows with its next read.
func (r *run) mayShowData(call *pool.Call) bool {
	switch q := &r.q; {
	case call.Err == nil, r.wasNotExecuted(call):
		return false
	case q.stmt.Class >= router.Write: // a trigger can raise any code
		return !slices.Contains([]string{fault.CodeReadOnly, fault.CodeCanceled, fault.CodeAdminShutdown}, call.Err.Code)
	default: // cardinality, data, constraints and PL/pgSQL
		inClass := func(class string) bool { return strings.HasPrefix(call.Err.Code, class) }
		return (q.monotonic || q.treatAsWrite) && slices.ContainsFunc([]string{"21", "22", "23", "P0"}, inClass)
	}
}

// recordPartialCommit records in the session what a failed statement may have shown, and what it may have committed
// before its error. Procedures, DO blocks and texts with several statements can do that.
func (r *run) recordPartialCommit(call *pool.Call) {
	c, q := r.dc.cluster, &r.q
	if !r.place.replica && !q.onReplica && r.mayShowData(call) {
		c.ledger.SawOutside(q.session)
	}
	switch {
	case !q.writes(), r.unwritten, r.inOpenTx(), !mayCommitEarly(q.stmt, call):
	case c.config.LSN == ledger.Off:
		c.ledger.LostOutside(r.place.node, q.session)
	case r.wasNotExecuted(call):
	case call.CommitLSN == 0 || c.ledger.Committed(r.place.node, q.session, call, r.stamp) != nil:
		c.ledger.MayHaveWritten(r.place.node, q.session)
	}
}

// mayCommitEarly reports whether a statement outside a transaction may have committed something
// before it failed.
func mayCommitEarly(stmt *router.Statement, call *pool.Call) bool {
	return stmt.Is(router.MayCommitEarly) || (stmt.Class > router.Write && stmt.Count > 1 && call.TextCommitted)
}
