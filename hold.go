package helios

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"runtime"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/wal"
)

// executeHeld executes the statement on the physical connection that dc keeps.
func (r *run) executeHeld(ctx context.Context) (pool.Event, error) {
	dc := r.dc
	if dc.busy {
		return pool.EventEnd, errBusy
	}
	if err := dc.settle(ctx); err != nil {
		return pool.EventEnd, err
	}
	if c := dc.cluster; dc.held.TxStatus() == 'I' && r.q.reportsLoss() {
		if _, verdict, err := c.requiredLSN(c.routes.Load(), &r.q); verdict == wal.Lost {
			return pool.EventEnd, err
		}
	}
	r.conn, r.place = dc.held, place{node: dc.heldNode, reason: "the session keeps its connection"}
	r.q.placed(r.q.onReplica)
	if err := r.awaitVisibleHeld(ctx); err != nil {
		return pool.EventEnd, err
	}
	dc.busy = true
	dc.heldNode.load.Begin()
	f := r.heldFrame()
	dc.ownBlock = dc.tx == nil && f.begin != ""
	event, err := r.send(ctx, &f)
	if err == nil || dc.pinned { // a failed statement may have left state too
		dc.pin(r.q.stmt)
	}
	if err == nil {
		return event, nil
	}
	if again, err := r.restartTxOnPrimary(ctx, err); err != nil {
		return pool.EventEnd, err
	} else if again {
		return r.executeHeld(ctx)
	}
	return pool.EventEnd, r.heldFailed(ctx, err)
}

// heldFailed returns the result of a statement that has failed before its first event. The
// statement ran on the connection that dc keeps.
func (r *run) heldFailed(ctx context.Context, err error) error {
	switch err := err.(type) { //nolint:errorlint // send returns them unwrapped
	case *argumentError:
		r.release()
		return err
	case *pgconn.PgError:
		if tx := r.dc.tx; tx != nil && r.conn.TxStatus() == 'I' {
			tx.failed = true // the BEGIN that was sent before the statement has failed
		}
		r.recordServerError()
		r.release()
		return err
	default:
		if tx := r.dc.tx; tx != nil && !tx.begun {
			tx.failed = true
		}
		return r.broke(ctx, err)
	}
}

// settle makes the kept connection ready for a statement. It reads asynchronous messages and the
// remaining answers of an interrupted statement. If the driver has wrapped the last statement in a
// transaction, and that transaction is still open, settle rolls it back.
func (dc *Conn) settle(ctx context.Context) error {
	if ctx.Err() != nil {
		return unsent(dc.heldNode.name, interrupted(ctx, context.Cause(ctx)))
	}
	conn, block := dc.held, dc.ownBlock
	dc.ownBlock = false
	if dc.lentTo != nil { // first, because pgx may have read a part of a message
		if err := conn.TakeBack(context.WithoutCancel(ctx)); err != nil {
			return dc.loseSession(err)
		}
	}
	if conn.Idle() && !conn.Absorb() {
		return dc.loseSession(fmt.Errorf("the connection failed while it was idle: %w", conn.Cause()))
	}
	if conn.Idle() && (!block || conn.TxStatus() == 'I') {
		return nil
	}
	ctx = context.WithoutCancel(ctx) // Settle must not be interrupted, and has its own time limit
	err := conn.Settle(ctx)
	if err == nil && block && conn.TxStatus() != 'I' {
		err = dc.sendRollback(ctx)
	}
	if err != nil {
		return dc.loseSession(err)
	}
	return nil
}

// sendRollback executes ROLLBACK on the kept connection.
func (dc *Conn) sendRollback(ctx context.Context) error {
	dc.held.NewCall().End = pool.HelperRollback
	if err := dc.held.Send(ctx); err != nil {
		return err
	}
	return dc.held.Drain(ctx)
}

// hold makes dc keep the connection of r if it is in a transaction, or if the statement may leave
// state on the server.
func (dc *Conn) hold(r *run) {
	if dc.tx == nil && !touchesState(r.q.stmt) {
		return
	}
	if dc.held == nil {
		dc.held, dc.heldNode, dc.busy = r.conn, r.place.node, true
	}
	dc.pin(r.q.stmt)
}

// pin records the state that stmt may leave on the kept connection.
func (dc *Conn) pin(stmt *router.Statement) {
	if !touchesState(stmt) {
		return
	}
	dc.pinned = true
	switch {
	case takesLocks(stmt):
		dc.hasLocks = true
	case stmt.UsesState || stmt.SetsLocal:
		dc.hasState = true
	}
	if dc.tx == nil && dc.sessionStatement == "" && needsLaterStatements(stmt) {
		dc.sessionStatement = stmt.Reason
	}
}

// unpin gives the kept connection back after a call if no state is left on it. That is the case
// when a transaction that the application began with BEGIN has ended, or when all advisory locks
// are released.
func (dc *Conn) unpin(call *pool.Call) {
	dc.hasLocks = dc.hasLocks && !call.Unlocked
	if !dc.pinned || dc.hasState || dc.hasLocks || dc.lentTo != nil || dc.tx == nil && dc.held.TxStatus() != 'I' {
		return
	}
	dc.pinned, dc.sessionStatement = false, ""
	if dc.tx != nil {
		return // the transaction gives the connection back at its end
	}
	conn, n := dc.held, dc.heldNode
	dc.held, dc.heldNode = nil, nil
	conn.Undone()
	n.giveBack(conn, dc.hintFor(n))
}

// endSession releases everything that dc holds, and resets it.
func (dc *Conn) endSession() {
	for _, session := range dc.lentTo {
		session.takeBack()
	}
	conn, n := dc.held, dc.heldNode
	dc.held, dc.heldNode, dc.tx = nil, nil, nil
	dc.busy, dc.pinned, dc.lost, dc.ownBlock, dc.alters, dc.lentTo = false, false, false, false, false, nil
	dc.hasLocks, dc.hasState, dc.sessionStatement = false, false, ""
	clear(dc.args[:cap(dc.args)]) // so that the garbage collector can free the arguments
	dc.execRun.q.args = nil
	if conn != nil {
		n.giveBack(conn, dc.hintFor(n))
	}
}

// loseSession closes the kept connection, which has failed, and returns ErrSessionLost. Statements
// of dc cannot continue on another connection, because the state on the server is lost.
func (dc *Conn) loseSession(why error) error {
	n := dc.heldNode
	n.pool.Discard(dc.held)
	dc.held, dc.heldNode, dc.busy, dc.lost = nil, nil, false, true
	if dc.tx != nil {
		return sent(n.name, fmt.Errorf("%w, %w: %w", ErrSessionLost, ErrNotCommitted, why))
	}
	return sent(n.name, fmt.Errorf("%w: %w", ErrSessionLost, why))
}

// errBusy means that a statement would overlap with the previous one.
var errBusy = errors.New("helios: the rows of the last statement are still open: close them first")

// The functions below find out what state a statement leaves on the server. This decides whether
// dc keeps the connection, and how the pool resets it.

// touchesState reports whether a statement may leave state in its server session. This includes DO
// blocks and functions of the application, because they may call set_config.
func touchesState(stmt *router.Statement) bool {
	return (stmt.Class == router.Session || stmt.SetsLocal) && !stmt.EndsWithTx
}

// Patterns for functions that change the state of the session.
var (
	lockFunctions    = regexp.MustCompile(`(?i)\bpg_(try_)?advisory_(un)?lock(_shared|_all)?\b`)
	settingFunctions = regexp.MustCompile(`(?i)\bset_config\b`)
)

// classWithout classifies sql as if it did not call the given functions.
func classWithout(functions *regexp.Regexp, sql string) *router.Statement {
	return router.Classify(functions.ReplaceAllLiteralString(sql, "now")) // a function without effect
}

// takesLocks reports whether stmt takes or releases advisory locks of the session, and changes no
// other state.
func takesLocks(stmt *router.Statement) bool {
	return stmt.UsesState && !stmt.SetsLocal && lockFunctions.MatchString(stmt.SQL) && !classWithout(lockFunctions, stmt.SQL).UsesState
}

// asksForLocks reports whether the call must check that the session has no advisory locks left.
// The statement must have the class Session. It may have released the last lock, or may have failed
// to take one. In a transaction the driver does not ask: without the permission to read pg_locks,
// the query would make the transaction fail.
func (r *run) asksForLocks() bool {
	stmt := r.q.stmt
	return stmt.Count == 1 && r.dc.tx == nil && r.conn.TxStatus() == 'I' &&
		(mentions(stmt.SQL, "_advisory_unlock") || mentions(stmt.SQL, "_try_advisory")) && takesLocks(stmt)
}

// lasting lists functions whose effect on the session survives DISCARD ALL (discard.c). Only the
// end of the session undoes it.
var lasting = []string{
	"dblink_connect", // and dblink_connect_u
	"pg_backup_start",
	"pg_start_backup", // name before PostgreSQL 15
	"pg_replication_origin_session_setup",
	"pg_replication_origin_xact_setup",
	"_replication_slot", // a temporary slot keeps WAL
	"setseed",
}

// dirty tells conn which state stmt may leave on the server.
func dirty(conn *pool.Conn, stmt *router.Statement) {
	conn.Dirty()
	if isOpaque(stmt) {
		conn.DirtyOpaque()
	}
	if leavesLasting(stmt) {
		conn.DirtyLasting()
	}
}

// isOpaque reports whether stmt executes code that the driver cannot analyse: a function of the
// application, CALL, DO or EXECUTE.
func isOpaque(stmt *router.Statement) bool {
	if !stmt.SetsLocal || !stmt.UsesState {
		return stmt.SetsLocal
	}
	switch stmt.Verb {
	case "SET", "RESET", "DISCARD", "LOAD":
		return stmt.Count > 1
	case "SELECT":
		return stmt.Count > 1 || classWithout(settingFunctions, stmt.SQL).SetsLocal
	default:
		return true
	}
}

// leavesLasting reports whether stmt may leave state that only the end of the session undoes. It
// also finds names in comments and strings. The connection is then closed unnecessarily.
func leavesLasting(stmt *router.Statement) bool {
	if !stmt.UsesState {
		return false
	}
	if stmt.Verb == "LOAD" || stmt.Count > 1 && mentions(stmt.SQL, "load") {
		return true // the library stays loaded
	}
	for _, name := range lasting {
		if mentions(stmt.SQL, name) {
			return true
		}
	}
	return false
}

// mentions reports whether text contains name in upper or lower case. name is in lower case.
func mentions(text, name string) bool {
	for i := 0; i+len(name) <= len(text); i++ {
		if text[i]|0x20 == name[0]|0x20 && strings.EqualFold(text[i:i+len(name)], name) {
			return true
		}
	}
	return false
}

// needsLaterStatements reports whether stmt is useful only for later statements of its session,
// such as SET. It returns false for a statement that only uses or removes state.
func needsLaterStatements(stmt *router.Statement) bool {
	if stmt.Count > 1 || !stmt.UsesState && !stmt.TxControl {
		return false // later statements of the text may use the state, or there is no state
	}
	switch stmt.Verb {
	case "BEGIN", "START", "CREATE", "DECLARE", "LISTEN", "PREPARE", "SET":
		return true
	case "SELECT":
		return takesLocks(stmt) || mentions(stmt.SQL, "set_config") || strings.HasPrefix(stmt.Reason, "temporary ")
	default:
		return false
	}
}

// warnOfLostState logs that the effect of dc.sessionStatement has ended with the statement, because
// the application executed it on the *sql.DB. It logs this once for each cluster.
func (dc *Conn) warnOfLostState() {
	if dc.cluster.warnedLostState.Load() || closesConn() || dc.cluster.warnedLostState.Swap(true) {
		return
	}
	dc.cluster.log.Warn("session state ended with its statement", "statement", dc.sessionStatement, "remedy", "execute it on a session of db.Conn")
}

// closesConn reports whether the application is closing a *sql.Conn. After a statement on the
// *sql.DB, database/sql calls the same methods of the driver in the same order. Only the call
// stack shows the difference.
func closesConn() bool {
	var callers [64]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(2, callers[:])])
	for {
		frame, more := frames.Next()
		if frame.Function == "database/sql.(*Conn).Close" {
			return true
		}
		if !more {
			return false
		}
	}
}
