package engine

import (
	"github.com/heliosdb/helios/internal/driver/ledger"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
)

// This file chooses the driver's own queries around a statement. It does no I/O, and changes nothing.

// A frame lists the queries that are sent before and after a statement, in the same flush. They cost no round trip.
// Its exported fields are those of [pool.Call], which describes them.
type frame struct {
	OnPrimary    bool
	Check        bool
	CheckApart   bool
	ReadLSN      bool
	Begin        string
	NoLastValue  bool
	ApartFromEnd bool
	Look         bool
	Identify     bool
	Assign       bool
	CommitApart  bool
	Durability   bool
	End          pool.Helper
	Confirm      bool
	Committed    bool
	Shown        bool
	Relaxed      bool
	Locks        bool

	guardsText bool // whether the text itself must begin with a check that fails on a standby
	mayDefer   bool // whether a later query may stand in for Committed, see situation.deferred
}

// request makes call send the queries of f.
func (f *frame) request(call *pool.Call) {
	call.OnPrimary = f.OnPrimary
	call.Check = f.Check
	call.CheckApart = f.CheckApart
	call.ReadLSN = f.ReadLSN
	call.Begin = f.Begin
	call.NoLastValue = f.NoLastValue
	call.ApartFromEnd = f.ApartFromEnd
	call.Look = f.Look
	call.Identify = f.Identify
	call.Assign = f.Assign
	call.CommitApart = f.CommitApart
	call.Durability = f.Durability
	call.End = f.End
	call.Confirm = f.Confirm
	call.Committed = f.Committed
	call.Shown = f.Shown
	call.Relaxed = f.Relaxed
	call.Locks = f.Locks
}

// A situation has all that decides the frame of a statement.
type situation struct {
	stmt      *router.Statement
	place     *place
	batch     bool
	monotonic bool // see query.monotonic
	guarded   bool // see query.guarded
	writes    bool // see query.writes

	inTx       bool   // whether the statement belongs to a transaction of database/sql
	begin      string // the BEGIN of that transaction if this is its first statement; else ""
	readOnlyTx bool   // whether that transaction may use a replica
	identifies bool   // see tx.asksIdentity
	inBlock    bool   // whether a transaction block is open on the connection

	provesApart    bool // see nodes.Set.ProvesApart
	mayMissPrimary bool // whether a pooler may pass a statement for the primary to a standby
	hidesSet       bool // see query.hidesSet
	ownSession     bool // whether the statement belongs to a session of the application

	// The other fields count only for writes.
	lsn          ledger.Mode
	onPrimary    bool // whether the node is the primary
	resolves     bool // whether the outcome must be found out if the answer is lost
	atomic       bool // see query.atomic
	fitsBlock    bool // see run.fitsBlock; counts only with resolves
	oneText      bool // whether pgx would send the batch as one text
	warns        bool // whether the server certainly sends warnings on the connection
	wantSnapshot bool // whether a session waits for a snapshot of the primary
	deferred     bool // whether the ledger leaves the position of this write to a later query
}

func (s *situation) setsLocal() bool { return s.stmt.SetsLocal || s.hidesSet }

// frame chooses the frame.
func (s *situation) frame() (f frame) {
	p := s.place
	switch {
	case s.begin != "":
		// The transaction takes its snapshot with the first query after the BEGIN, so a proof needs its own Sync before it.
		// If no read-only transaction located the writes of its session, all later ones would stay on the primary too.
		locates := s.readOnlyTx && p.unlocated != 0
		f = frame{Check: p.mustProve(), CheckApart: true, ReadLSN: p.checkVisible || locates, Begin: s.begin, Identify: s.identifies, Look: s.monotonic}
	case s.inBlock:
		f = frame{Identify: s.identifies, Look: s.monotonic}
	case p.replica:
		f = frame{Check: p.mustProve(), CheckApart: s.provesApart, Look: s.monotonic}
	case !s.writes:
		f = frame{ReadLSN: p.unlocated != 0 || p.checkVisible, Look: s.monotonic}
		if s.guarded {
			f.Begin, f.End = "BEGIN READ ONLY", pool.HelperCommit
		}
	case s.onPrimary:
		f = s.ofWrite()
	}
	// In a transaction, the query for remaining advisory locks would make it fail without the permission to read pg_locks.
	if s.stmt.Class == router.Session && !s.inTx && !s.inBlock && s.stmt.Is(router.MayLeaveNoLock) {
		f.Locks, f.ApartFromEnd = true, true
	}
	f.Assign = f.CommitApart && s.stmt.Is(router.MayNotify)
	f.Shown = p.checkVisible || (f.Committed && s.wantSnapshot)
	f.Relaxed = s.coversUnflushed(&f)
	f.Confirm = s.writes && s.mustConfirm()
	if s.mayMissPrimary && !s.inBlock {
		s.requirePrimary(&f)
	}
	return f
}

// ofWrite returns the frame of a write on the primary, outside a transaction.
//
// A write that can run in a transaction block is sent as BEGIN, statement, COMMIT and the query
// for the position of the commit, with one Sync. One Sync is enough, because the COMMIT ends the
// transaction when it is executed. The server writes its answers at every Sync, so each further
// Sync would cost time. The position must be queried after the COMMIT: a position from
// within the transaction is before the commit record.
//
// A statement that cannot run in a block has its own Sync. Most writes without a session ask for no
// position, see package ledger.
func (s *situation) ofWrite() frame {
	stmt, asks := s.stmt, s.lsn == ledger.Eager
	block := frame{Begin: "BEGIN", Identify: s.resolves, Durability: s.setsLocal(), End: pool.HelperCommit, CommitApart: s.resolves, Committed: asks}
	switch {
	case stmt.ByCatalog && s.atomic && s.lsn != ledger.Off: // the transaction ID shows whether it has written
		block.Identify, block.Durability, block.Committed = true, true, true
		return block
	case stmt.Verb == "SELECT" && s.atomic && asks: // most functions are volatile only by default
		block.Identify = true
		return block
	case s.oneText && stmt.Count > 1 && !stmt.TxControl: // such a text is a transaction block (exec_simple_query in postgres.c)
		return block
	}
	mayDefer := asks && !stmt.Invalidates && !s.setsLocal()
	block.Committed, block.mayDefer = asks && !s.deferred, mayDefer
	// LOCK must fail outside a transaction block of the application. In a block of the driver it would succeed and lock nothing.
	fits := (s.atomic || (s.resolves && s.fitsBlock)) && stmt.Verb != "LOCK"
	switch {
	case fits && (block.Committed || s.resolves):
		return block
	case !block.Committed, stmt.Is(router.CopiesWithClient | router.EndsWithSession):
		return frame{mayDefer: mayDefer}
	case stmt.TxControl:
		// A query for the position could become the first query in a transaction of the application. The
		// transaction would then keep the snapshot of that moment.
		return frame{mayDefer: mayDefer}
	default:
		return frame{Committed: true, ApartFromEnd: true, mayDefer: mayDefer}
	}
}

// coversUnflushed reports whether the position that f asks for must cover commits that are not flushed.
func (s *situation) coversUnflushed(f *frame) bool {
	switch {
	case s.hidesSet: // a deferred trigger runs after the query for the durability
		return true
	case f.ApartFromEnd && s.stmt.SetsLocal: // the setting has ended when the query runs
		return true
	case s.place.unflushed && (f.ReadLSN || s.stmt.ByCatalog): // the position is also for earlier writes
		return true
	default: // a session must see commits that the functions have seen before their flush
		return s.stmt.ByCatalog && s.ownSession && !s.guarded
	}
}

// mustConfirm reports whether the call of a write must check that the commit has waited for its standbys. Normally
// the server sends a warning if the commit has not waited. But client_min_messages=error suppresses this warning.
func (s *situation) mustConfirm() bool {
	switch {
	case s.warns && !s.setsLocal():
		return false
	case s.inTx || s.place.replica || s.stmt.Is(router.CopiesWithClient|router.EndsWithSession):
		return false
	case s.stmt.TxControl:
		return s.stmt.Is(router.EndsWithCommit)
	default:
		return !s.inBlock
	}
}

// requirePrimary makes f fail on a standby.
func (s *situation) requirePrimary(f *frame) {
	switch stmt := s.stmt; {
	case stmt.Count == 1 && stmt.Is(router.ChangesRows): // a standby refuses it anyway
	case stmt.Count <= 1 || s.batch:
		f.OnPrimary, f.CheckApart = true, s.inTx || stmt.Class > router.Write
	default: // a standby refuses the writes of other texts
		f.guardsText = !s.writes && !s.inTx
	}
}
