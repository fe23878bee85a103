package helios

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// finish ends a call. err is nil if the call was read to its end. finish gives the connection back
// and returns the result for the application.
func (r *run) finish(ctx context.Context, err error) error {
	if r.q.raw || r.trace != nil {
		r.tag = string(r.conn.Result().Tag)
		r.trace.completed(r.tag)
	}
	switch {
	case r.released:
	case err != nil:
		err = r.broke(ctx, err)
	default:
		err = r.outcome(r.conn.Result())
		r.release()
	}
	r.trace.end(ctx, err)
	return err
}

// outcome returns the result of a statement whose answer is complete. It records what the session
// has written and read.
func (r *run) outcome(call *pool.Call) error {
	if failed(call) {
		if r.q.batch != nil {
			r.recordServerError()
		} else {
			r.recordPartialCommit(call)
		}
		return call.Err
	}
	r.recordExecution()
	c, q, tx := r.dc.cluster, &r.q, r.dc.tx
	if tx != nil && call.Identity.XID != 0 {
		tx.identity = call.Identity
	}
	if call.Look {
		c.recordRead(r.place.node, q.session, &call.Sight)
	}
	switch {
	case !q.writes() && r.place.unlocated != 0 && call.CommitLSN != 0:
		return c.recordCommit(r.place.node, q.session, call, r.place.unlocated, r.asked)
	case !q.writes(), endsWithSession(q.stmt):
		return nil
	case q.stmt.ByCatalog && tx == nil && call.Identify && call.CommitLSN != 0:
		return r.calledFunctions(call)
	case !call.Warned && (tx != nil || q.stmt.TxControl && r.conn.TxStatus() != 'I'):
		return nil // the transaction is still open
	default:
		return c.acknowledged(r.place.node, q.session, call, q.stmt.SetsLocal || r.conn.Touched() || call.Err != nil, r.asked, r.tailOn)
	}
}

// calledFunctions returns the result of a statement on the primary that calls functions. According
// to the catalog, these functions only read. If the statement has no transaction ID, it has written
// nothing. Otherwise the catalog was wrong, and the text of the statement counts as a write from
// then on. With resolve=all, the driver itself makes the server assign a transaction ID. The ID then
// proves nothing.
func (r *run) calledFunctions(call *pool.Call) error {
	c, n, session := r.dc.cluster, r.place.node, r.q.session
	if call.Identity.XID != 0 {
		if !call.EarlyAnswer {
			r.q.stmt.Learn()
		}
		if err := c.acknowledged(n, session, call, true, r.asked, 0); err != nil {
			return err
		}
	}
	switch {
	case r.place.unlocated != 0:
		return c.recordCommit(n, session, call, r.place.unlocated, r.asked)
	case session != &c.dbSession:
		c.recordRead(n, session, &pool.Sight{At: call.CommitLSN, Timeline: call.CommitTimeline})
	}
	return nil
}

// acknowledged returns the result of a write that the server has reported as committed. The write
// is a single statement or a transaction. acknowledged records the position of the commit in the
// session.
//
// The parameter relaxed is true if the commit may not have waited for its flush. If the write has
// not asked for its position, tailOn is the primary's timeline. Otherwise tailOn is 0.
func (c *Cluster) acknowledged(n *node, session *Session, call *pool.Call, relaxed bool, asked question, tailOn wal.Timeline) error {
	switch {
	case call.Warned:
		c.mayHaveWritten(n, session)
		return unknown(n.name, errNotReplicated)
	case call.CommitLSN != 0:
		if relaxed {
			// With its own synchronous_commit, the connection may report a position before the writes
			// of other connections. The position then does not cover these writes.
			asked.covers = 0
		}
		return c.recordCommit(n, session, call, 0, asked)
	case tailOn != 0:
		c.addToTail(tailOn, relaxed)
		c.tellWrite(n, Token{}, relaxed)
	case c.config.LSN != LSNOff:
		c.wroteAtUnknownLSN(n, session, relaxed)
	default:
		c.tellWrite(n, Token{}, true) // other handles may have another lsn
	}
	return nil
}

// errResultLost means that a statement has committed, but that nothing is known of its result.
var errResultLost = errors.New("the statement has committed, but the connection broke before its result arrived")

// failed reports whether the call has an error which means that the statement had no effect. It
// returns false if only the driver's query after the commit has failed.
func failed(call *pool.Call) bool {
	switch {
	case call.Err == nil:
		return false
	case call.End != pool.HelperNone:
		return call.EndTag != "COMMIT"
	case call.Identify, call.Look:
		// With Identify, the error has failed the transaction. With Look, the position of the read is
		// unknown.
		return true
	default:
		return call.ErrAt != pool.StageAfter || !call.Completed
	}
}

// errNotReplicated is the meaning of the warning that PostgreSQL sends if a commit stops waiting
// for its standbys.
var errNotReplicated = errors.New("the transaction committed locally, but may not have been replicated to the standby")

// recordExecution updates statistics and prepared statements after a successful statement.
func (r *run) recordExecution() {
	if r.q.stmt.Deallocates {
		r.conn.ForgetAll()
	}
	switch {
	case !r.q.stmt.Invalidates:
		if r.dc.alters && r.conn.TxStatus() == 'I' { // others see the change only after the COMMIT
			r.dc.alters = false
			r.dc.cluster.schemaChanged(r.place.node, r.conn.Result())
		}
	case r.q.stmt.Class == router.Session:
		r.conn.ForgetStatements() // a setting such as search_path affects only this connection
	default:
		r.dc.alters = r.dc.tx == nil && r.conn.TxStatus() != 'I'
		r.dc.cluster.schemaChanged(r.place.node, r.conn.Result())
	}
	if shard := &r.place.node.counts.statements[r.dc.number%shards]; r.q.writes() {
		shard.writes.Add(1)
	} else {
		shard.reads.Add(1)
	}
}

// schemaChanged notes that a statement on n may have made prepared statements invalid. The position
// of the statement's commit is in call.
func (c *Cluster) schemaChanged(n *node, call *pool.Call) {
	t := Token{SystemID: c.routes.Load().view.SystemID, Timeline: call.CommitTimeline, LSN: call.CommitLSN}
	c.schema.Add(1)
	c.doubtCatalog()
	c.floor.Advance(t)
	c.tellSchema(n, t)
}

// recordCommit adds the position of a commit to what the session must see. It returns ErrWriteLost
// if the commit is on a timeline that the cluster has left.
//
// For a new commit, the parameter earlier is 0. But a read on the primary can also ask for the
// position, to cover older writes of the session whose positions are unknown. The parameter is then
// the number of the newest of these writes.
func (c *Cluster) recordCommit(n *node, session *Session, call *pool.Call, earlier uint64, asked question) error {
	view := c.routes.Load().view
	at := wal.Position{Timeline: call.CommitTimeline, LSN: call.CommitLSN}
	if at.Timeline != 0 && at.Timeline < view.Timeline && view.History.Holds(at, view.Timeline) != wal.Kept {
		c.prober.Kick("")
		if earlier != 0 {
			return nil
		}
		c.counts.writesLost.Add(1)
		return sent(n.name, fmt.Errorf("%w: it was committed on timeline %s, the cluster is on %s", ErrWriteLost, call.CommitTimeline, view.Timeline))
	}
	timeline := call.CommitTimeline
	if timeline == 0 {
		timeline = view.Timeline
	}
	token := Token{SystemID: view.SystemID, Timeline: timeline, LSN: call.CommitLSN}
	if earlier != 0 {
		if session.advanceUnlocated(token) && session == &c.dbSession {
			c.tellWrite(n, token, false)
		}
	} else if session.Advance(token); session != &c.dbSession {
		c.dbSession.Advance(token)
	}
	switch {
	case earlier == 0:
		c.tellWrite(n, token, false)
		c.coverTail(asked, timeline)
	case timeline != view.Timeline: // a former primary does not have the writes on the new one
		c.prober.Kick("")
	default:
		c.leaveTail(view) // before located(): the position does not cover writes on the previous timeline
		session.located(earlier)
		if session == &c.dbSession {
			c.postponeSettling(asked)
		}
	}
	c.primarySnapshot.update(call.CommitTimeline, call.Snapshot)
	c.board.SamplePrimary(asked.askedAt, call.CommitLSN)
	return nil
}

// recordRead makes later reads of the session see what a read on n has seen. It records an upper
// bound of the WAL that this read can have seen. If the timeline of this position is unknown, the
// next read of the session runs on the primary and gets a position there.
func (c *Cluster) recordRead(n *node, session *Session, s *pool.Sight) {
	view := c.routes.Load().view
	at := wal.Position{Timeline: s.Timeline, LSN: s.At}
	if v := nodeIn(view, n.name); s.Recovering && v != nil && v.Role == topology.RoleReplica {
		at.Timeline = v.Timeline
		if !v.OnTimeline(view.Timeline) && view.History.Holds(at, view.Timeline) != wal.Kept {
			at.Timeline = 0 // the replica may follow the newer timeline, or has WAL that the newer timeline lacks
		}
	}
	if at.Timeline == 0 || at.LSN == 0 {
		session.readAtUnknownLSN()
		return
	}
	session.advance(Token{SystemID: view.SystemID, Timeline: at.Timeline, LSN: at.LSN}, 0)
	if s.Recovering {
		c.primarySnapshot.request()
		session.onReplica.add(replicaSnapshot{timeline: at.Timeline, at: at.LSN, xmin: s.XMin, xmax: s.XMax})
	}
}

// A lostCall is a call that ended without its complete answer, because the connection broke or a
// time limit has passed. The call is a single statement, a statement in a transaction, or the
// COMMIT of a transaction.
type lostCall struct {
	node    *node
	session *Session   // the session whose later reads must see the writes
	call    *pool.Call // the answers that have arrived
	effect  effect     // what the call can have changed
	endsTx  bool       // whether the call is the COMMIT of a transaction of database/sql
	listens bool       // whether the session may have executed LISTEN

	// Input of resolve.
	id            pool.Identity // the transaction; zero if it is not known completely
	pid           uint32        // process ID of the server process that executed the call
	ownSyncCommit bool          // whether the transaction may have set synchronous_commit

	// Results of resolve.
	unresolvable error           // set when the outcome cannot be determined
	absentFrom   *primaryHistory // set if the current primary lacks the transaction, but a later one may have it
}

// An effect says what a call can have changed when it ends without its complete answer.
type effect uint8

const (
	readsOnly       effect = iota // a read: it can be repeated
	commitsNothing                // a statement in an open transaction, or the COMMIT of a transaction that wrote nothing
	changesSession                // a statement such as SET: its effects end with the connection
	commitsAtEnd                  // a write that commits all its changes together, or none
	commitsOnTheWay               // a write that may commit a part of its changes earlier, such as CALL or VACUUM
)

// lostOutcome returns the result of a call that ended with err, without its complete answer. It is
// the only place that decides this, for single statements and for transactions. The result nil
// proves that the call has committed, and ErrNotCommitted proves that it has not.
//
// The first rule that applies decides:
//
//	a time limit has passed                          see interruptedOutcome
//	the server has reported success                  success: only the answer to a later query is missing
//	nothing was sent                                 an error that is safe to retry
//	the server has answered with an error            that error
//	the call could not commit anything               the connection error, or ErrNotCommitted
//	the server ended the session before the commit   ErrNotCommitted
//	the transaction ID is known                      resolve asks the primary
//	otherwise                                        ErrOutcomeUnknown
//
// The caller has already given the connection back, because resolve may need one.
func (c *Cluster) lostOutcome(ctx context.Context, l *lostCall, err error) error {
	lost, ok := errors.AsType[*pool.LostError](err)
	if !ok {
		return c.interruptedOutcome(ctx, l, err)
	}
	switch answer := l.answer(lost); {
	case succeeded(l.call):
		c.wroteAtUnknownLSN(l.node, l.session, true)
		return nil
	case !lost.Sent:
		return l.withoutEffect(false, lost)
	case answer != nil:
		return answer
	case l.effect == readsOnly:
		return l.withoutEffect(true, lost)
	case l.effect == commitsNothing, l.effect == changesSession:
		return sent(l.node.name, fmt.Errorf("%w: %w", ErrNotCommitted, lost))
	case lost.Unexecuted, l.effect == commitsAtEnd && l.endedBeforeCommit(lost):
		return sent(l.node.name, fmt.Errorf("%w: %w", ErrNotCommitted, lost.LastWords))
	}
	switch c.resolve(ctx, l) {
	case statusCommitted:
		return nil
	case statusAborted:
		return sent(l.node.name, fmt.Errorf("%w: %w", ErrNotCommitted, lost))
	case statusUnknown:
	}
	c.mayHaveWritten(l.node, l.session)
	if l.unresolvable != nil {
		return unknown(l.node.name, fmt.Errorf("%w; %w", lost, l.unresolvable))
	}
	return unknown(l.node.name, lost)
}

// interruptedOutcome returns the result of a call for which the driver has stopped waiting. The
// server may still be executing it. interruptedOutcome must not read l.call, because the
// connection may already be in use again.
func (c *Cluster) interruptedOutcome(ctx context.Context, l *lostCall, err error) error {
	wasSent := true
	if cut, ok := errors.AsType[*pool.InterruptedError](err); ok {
		wasSent, err = cut.Sent, cut.Err
	}
	err = interrupted(ctx, err)
	if !wasSent || l.effect <= commitsNothing {
		return l.withoutEffect(wasSent, err)
	}
	c.mayHaveWritten(l.node, l.session)
	return unknown(l.node.name, err)
}

// withoutEffect returns the error for a call that has committed nothing. For the COMMIT of a
// transaction it is ErrNotCommitted, because the server rolls the whole transaction back.
func (l *lostCall) withoutEffect(wasSent bool, err error) error {
	if l.endsTx {
		err = fmt.Errorf("%w: %w", ErrNotCommitted, err)
	}
	return &RouteError{Node: l.node.name, Sent: wasSent, Err: err}
}

// succeeded reports whether the server had reported success before the connection broke. Only the
// answer to a later query of the driver is missing then.
func succeeded(call *pool.Call) bool {
	switch {
	case call.Warned || call.Unconfirmed:
		return false
	case call.End != pool.HelperNone:
		return call.EndTag == "COMMIT"
	default:
		return call.Answered && !failed(call)
	}
}

// answer returns the server's error if that error is the result of the call. Otherwise it returns
// nil. There are two such errors:
//   - The ERROR of a write or COMMIT that arrived before the connection broke. The ERROR of a read
//     does not count, because another node may answer the read.
//   - The FATAL error with which the server ended the session because of the statement, such as
//     25P04 for transaction_timeout. It counts for a read too.
func (l *lostCall) answer(lost *pool.LostError) *pgconn.PgError {
	refused := l.call.Err
	switch {
	case l.effect != readsOnly && refused != nil && refused.SeverityUnlocalized == "ERROR" && failed(l.call):
		return refused
	case !l.endsTx && l.endedBeforeCommit(lost) && !endsAnySession(lost.LastWords):
		return lost.LastWords
	default:
		return nil
	}
}

// endsAnySession reports whether the server ended a session for a reason outside the statement: the
// server was shut down, replay cancelled the statement, or the session was idle for too long. The
// statement may succeed in another session.
func endsAnySession(lastWords *pgconn.PgError) bool {
	return strings.HasPrefix(lastWords.Code, "57P") || conflictsWithRecovery(lastWords)
}

// endedBeforeCommit reports whether the server ended the session with a FATAL error before the
// commit at the end of the call. PostgreSQL can end a session while a statement runs, but not
// during a commit. The exception is a commit that waits for standbys, for which it sends a
// warning.
//
// The result proves nothing for statements that can commit earlier, such as CALL.
func (l *lostCall) endedBeforeCommit(lost *pool.LostError) bool {
	call := l.call
	if call.End == pool.HelperNone && call.Completed && l.listens {
		// The Sync may have committed: the server can end a session while it sends notifications after
		// the commit.
		return false
	}
	return lost.LastWords != nil && !lost.Warned && call.EndTag != "COMMIT" && !call.Answered
}

// broke ends a call that failed with err, without its complete answer. It gives the connection
// back. It returns the result for the application, which is nil if the statement has committed.
func (r *run) broke(ctx context.Context, err error) error {
	dc, n := r.dc, r.place.node
	if errors.Is(err, pool.ErrCopy) {
		r.release()
		return sent(n.name, err)
	}
	l := r.lostCall()
	lost, broken := errors.AsType[*pool.LostError](err)
	if broken {
		dc.cluster.blame(n, err)
	}
	var sessionLost error
	if broken && dc.held == r.conn {
		r.released = true
		r.guard.end()
		n.load.End(0)
		sessionLost = dc.loseSession(err)
	} else {
		r.release()
	}
	result := dc.cluster.lostOutcome(ctx, &l, err)
	if r.absentFrom == nil { // an earlier lost attempt may have set it; the call can be repeated only in that history
		r.absentFrom = l.absentFrom
	}
	switch {
	case result == nil:
		r.committed, r.resultLost = true, !l.call.Completed
		r.recordExecution()
		return nil
	case isServerError(result):
		r.recordPartialCommit(l.call)
	}
	switch {
	case sessionLost == nil:
		return result
	case dc.tx != nil && !r.q.stmt.TxControl:
		return sessionLost
	default:
		return &RouteError{Node: n.name, Sent: lost.Sent, Err: fmt.Errorf("%w: %w", ErrSessionLost, result)}
	}
}

// lostCall describes the statement for lostOutcome. Call it before the connection is given back.
func (r *run) lostCall() lostCall {
	stmt, call := r.q.stmt, r.conn.Result()
	l := lostCall{
		node: r.place.node, session: r.q.session, call: call, effect: commitsAtEnd, listens: r.touchedBefore || stmt.UsesState,
		id: call.Identity, pid: r.conn.PID(), ownSyncCommit: r.conn.Touched(),
	}
	switch {
	case r.q.repeatable():
		l.effect = readsOnly
	case r.inOpenTx():
		l.effect = commitsNothing
	case endsWithSession(stmt):
		l.effect = changesSession
	case mayCommitEarly(stmt, call):
		l.effect = commitsOnTheWay
	}
	return l
}

// inOpenTx reports whether the statement is part of a transaction and does not end it.
func (r *run) inOpenTx() bool {
	return (r.dc.tx != nil || r.inBlock) && !r.q.stmt.TxControl
}

// recordPartialCommit records in the session what a statement may have committed before its error.
// Procedures, DO blocks and texts with several statements can do that.
func (r *run) recordPartialCommit(call *pool.Call) {
	c, q := r.dc.cluster, &r.q
	switch {
	case !q.writes() || !mayCommitEarly(q.stmt, call) || c.config.LSN == LSNOff:
	case r.inOpenTx():
	case r.prepared == nil && q.stmt.Count == 1, call.ErrAt == pool.StageBefore, call.ErrAtBind: // it was not executed
	case call.CommitLSN == 0 || c.recordCommit(r.place.node, q.session, call, 0, r.asked) != nil:
		c.mayHaveWritten(r.place.node, q.session)
	}
}

// mayCommitEarly reports whether a statement outside a transaction may have committed something
// before it failed. This is possible for CALL, DO, texts with a COMMIT, and statements that cannot
// run in a transaction block, such as VACUUM and CREATE INDEX CONCURRENTLY.
func mayCommitEarly(stmt *router.Statement, call *pool.Call) bool {
	switch {
	case stmt.Class <= router.Write:
		return false
	case stmt.Count > 1: // one implicit transaction up to the first COMMIT
		return call.TextCommitted || callOrDo.MatchString(stmt.SQL)
	case stmt.TxControl:
		return true
	}
	switch stmt.Verb {
	case "DO":
		return commitInBlock.MatchString(stmt.SQL)
	case "ALTER", "COMMENT", "COPY", "CREATE", "DROP", "GRANT", "IMPORT", "REASSIGN", "REFRESH", "REVOKE", "SECURITY":
		return outsideBlocks.MatchString(stmt.SQL)
	default:
		return true
	}
}

// Patterns for mayCommitEarly. They may also match in comments and names, which does no harm.
var (
	callOrDo      = regexp.MustCompile(`(?i)\b(call|do)\b`)
	commitInBlock = regexp.MustCompile(`(?i)commit|call|execute|listen|\\`) // a backslash may begin an escaped letter
	outsideBlocks = regexp.MustCompile(`(?i)\b(concurrently|database|subscription|system|tablespace)\b`)
)
