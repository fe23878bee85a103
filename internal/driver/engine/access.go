package engine

import "github.com/heliosdb/helios/router"

// This file knows which calls on the primary cannot write. They are not recorded as writes, and their outcome is never unknown.

// An access follows one transaction, of BeginTx or of an executed BEGIN. The zero value has executed nothing.
type access struct {
	readOnly  bool // whether the server refuses writes until its end
	savepoint bool // whether it has one; ROLLBACK TO also undoes SET TRANSACTION
	wrote     bool // whether its COMMIT may have an effect
}

// note is called before q is sent. It reports whether q may write.
func (a *access) note(q *query) (writes bool) {
	if !q.writes() {
		return false
	}
	stmt := q.stmt
	switch {
	case !a.readOnly && !stmt.TxControl:
	case stmt.TxControl && !q.onlyControls(), stmt.Is(router.MayEndReadOnly):
		a.readOnly = false
	case !a.savepoint && stmt.Is(router.SetsReadOnly):
		a.readOnly = true
	}
	a.savepoint = a.savepoint || stmt.Is(router.Savepoint)
	reads := a.readOnly && q.looksReadOnly()
	writes = !reads && !q.onlyControls()
	a.wrote = a.wrote || writes
	return writes
}

// looksReadOnly reports whether the statement is a read by the catalog, or uses a cursor without code of the application. The mode of
// the transaction is no proof alone: the statement that has set it may have failed, and a volatile function may still notify.
func (q *query) looksReadOnly() bool {
	s := q.stmt
	switch s.Verb {
	case "DECLARE", "FETCH", "MOVE", "CLOSE", "LOCK":
		return s.Count == 1 && !s.Is(router.Opaque) && !s.MayOnlyRead
	default:
		return s.Class < router.Write
	}
}

// onlyControls reports whether the statement only changes settings, or begins or ends a transaction or a savepoint. A transaction of such
// statements and reads commits nothing.
func (q *query) onlyControls() bool {
	s := q.stmt
	if s.Count != 1 || q.batch != nil {
		return false
	}
	switch s.Verb {
	case "SET", "SHOW", "BEGIN", "START", "SAVEPOINT", "RELEASE":
		return true
	case "COMMIT", "END", "ROLLBACK", "ABORT":
		return !s.Is(router.NamesPrepared)
	default:
		return s.Is(router.SetsConstants)
	}
}

// noteAccess updates the access of the Conn before the statement is sent, and sets r.unwritten.
func (r *run) noteAccess() {
	dc, q := r.dc, &r.q
	if !r.inBlock {
		dc.access = access{readOnly: dc.tx != nil && !dc.tx.begun && dc.tx.declaredReadOnly}
	}
	if dc.loan.active { // pgx may have executed anything
		dc.access = access{wrote: true}
	}
	inTx := r.inBlock || dc.tx != nil || q.stmt.TxControl
	if !inTx {
		r.unwritten = false
		return
	}
	commits := q.stmt.Verb == "COMMIT" || q.stmt.Verb == "END"
	r.unwritten = !dc.access.note(q) && (!commits || !dc.access.wrote)
}

// recordUnwritten is called after a statement with r.unwritten that is no plain read, such as a FETCH.
func (r *run) recordUnwritten() {
	q := &r.q
	showsRows := q.hasSession() && !q.onlyControls()
	rolledBack := r.dc.access.wrote && r.conn.TxStatus() == 'I' // its writes have met the rows of others
	if showsRows || rolledBack || q.runsUnknownCode() {         // such code may write through another connection
		r.dc.cluster.ledger.SawOutside(q.session)
	}
}

// placed is called when q is about to be sent. The catalog may have changed since the driver has read it. So on the primary, a
// statement that only reads according to the catalog gets a read-only transaction, if the driver can repeat it after a refusal.
// Otherwise it is sent as a write, unless its own transaction is read-only.
func (q *query) placed(onReplica, mayRepeat bool) {
	q.guarded = false
	if !q.stmt.ByCatalog || onReplica || q.readOnlyTx {
		return
	}
	plain := q.stmt.Class == router.Read && !q.stmt.Is(router.TouchesState) // others may ask for transaction_read_only
	q.guarded = plain && mayRepeat && !q.treatAsWrite
	if !q.guarded {
		q.treatAsWrite, q.monotonic = true, false
	}
}

// distrustsCatalog reports whether a hint for the primary must also cover a function in read_functions that writes after all.
func (r *run) distrustsCatalog() bool {
	return len(r.dc.cluster.config.ReadFunctions) > 0 && r.q.hint() == router.HintPrimary
}
