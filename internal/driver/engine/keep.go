package engine

import (
	"context"
	"runtime"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/router"
)

// This file lets state on the server outlast the call that has left it. With other drivers, a connection of
// database/sql is a session of the server. So a lock that db.Exec has taken stays until it is released, or
// database/sql closes the connection.

// keeping is what a Conn knows about the state that it keeps while database/sql has it in its pool.
type keeping struct {
	active    bool // whether the held connection was kept
	onlyLocks bool // whether reads may use other connections, because none of the state affects them
	hasLocks  bool // whether the server has reported advisory locks when it was last asked
	changed   bool // whether a statement may have left or removed state since the server was last asked
	unlisted  bool // whether there may be state that the server does not list, such as a setting with a dot in its name
	ranCode   bool // whether a block, a procedure or a function has run since the server was last asked

	withSettings bool   // see endOtherState
	locksBefore  string // the advisory locks at the beginning of a sql.Conn; "" if there is no such Conn

	unknown map[string]struct{} // texts that have run before the catalog knew their names; they count as unlisted state
}

// maxUnknownTexts limits keeping.unknown.
const maxUnknownTexts = 1024

// noteState records what stmt may have left for keep to look for.
func (dc *Conn) noteState(stmt *router.Statement, args []any) {
	k, f := &dc.keeping, &stmt.Footprint
	switch {
	case stmt.Is(router.OnlyLocks): // dc.hasLocks follows these without a further round trip
		k.changed = k.changed || dc.hasState
		return
	case dc.cluster.config.Dialect == nil:
		notLookedUp := stmt.HasUnknown() && stmt.Is(router.HasPlan) && len(dc.cluster.nodes.Routes().Replicas) > 0 // a write does not wait for the catalog
		mayLock := f.Locks || notLookedUp || stmt.Is(router.NamesAdvisoryLock)
		k.changed = k.changed || dc.hasLocks || k.active || mayLock
	case stmt.Class > router.Write || f.Writes.Generation == 0 || f.Sets: // the catalog does not know all that it does
		onlyForTx := stmt.Is(router.OnlySets) && !stmt.NeedsSessionWith(args, true)
		hiddenSet := len(k.unknown) == maxUnknownTexts || (stmt.Is(router.MaySetUnlisted) && !onlyForTx)
		k.changed, k.unlisted = true, k.unlisted || hiddenSet || stmt.Is(router.OutlastsDiscard)
		k.ranCode = k.ranCode || stmt.Is(router.Opaque) || f.Sets
		if stmt.HasUnknown() && !k.unlisted {
			if k.unknown == nil {
				k.unknown = map[string]struct{}{}
			}
			k.unknown[stmt.SQL] = struct{}{}
		}
	}
	k.onlyLocks = k.onlyLocks && !k.changed
}

// noteUnknown records what the texts in keeping.unknown may have left, as far as the catalog knows them by now. It assumes
// any search_path, because the one that they ran with is not recorded.
func (dc *Conn) noteUnknown(ctx context.Context) {
	catalog := dc.cluster.catalog
	for sql := range dc.keeping.unknown {
		stmt := catalog.Classify(sql, true)
		if stmt.HasUnknown() {
			if stmt = catalog.Await(ctx, sql); stmt.HasUnknown() {
				return
			}
		}
		delete(dc.keeping.unknown, sql)
		dc.keeping.changed = true
		dc.noteState(stmt, nil)
	}
}

// A fate is what becomes of the state of a Conn when database/sql takes it back.
type fate uint8

const (
	noState   fate = iota
	stateKept      // the held connection stays with the Conn
	stateEnds      // there may be state, and it cannot stay
)

// reliesOnState reports whether later callers may expect the state of the Conn. Without a dialect, they cannot rely on
// what a function may have set in an earlier call.
func (dc *Conn) reliesOnState() bool {
	wasSet := dc.initialized || dc.sessionStatement != "" || dc.keeping.withSettings
	return wasSet || dc.cluster.config.Dialect != nil
}

// keep is called when database/sql takes the Conn back. Without a dialect, only advisory locks are a reason to keep the
// held connection, and only those that a call of the *sql.DB has taken.
func (dc *Conn) keep() fate {
	k, conn := &dc.keeping, dc.held
	all := dc.cluster.config.Dialect != nil
	withoutLocks := noState
	if dc.hasState && !all {
		withoutLocks = stateEnds
	}
	forSequences := all && dc.needsSequences()
	if !k.active && !k.changed && !dc.hasLocks && !forSequences {
		return withoutLocks
	}
	usable := conn != nil && dc.tx == nil && !dc.busy && !dc.loan.active && conn.Idle()
	if !usable || dc.heldOnStandby() || (!all && !k.active && calledBy(connClose)) {
		return stateEnds
	}
	ctx, cancel := context.WithTimeout(context.Background(), rollbackTimeout)
	defer cancel()
	dc.ownBlock = dc.ownBlock || !all // settle rolls back a BEGIN of the application
	if dc.settle(ctx) != nil || dc.endLocksOfConn(ctx) != nil {
		return stateEnds
	}
	dc.noteUnknown(ctx)
	switch {
	case conn.TxStatus() != 'I':
		k.onlyLocks = false
	case conn.Pooled():
		return withoutLocks
	case dc.hasLocks && !dc.hasState, forSequences && !k.active && !k.changed:
		k.onlyLocks = true
	case k.changed || !k.active:
		found := dc.askState(ctx, all)
		if !conn.Idle() || conn.Broken() {
			return stateEnds
		}
		if !found && !forSequences {
			return withoutLocks
		}
	}
	if !all && dc.hasState && !dc.endOtherState(ctx) {
		return stateEnds
	}
	if !k.active {
		k.active = true
		dc.heldNode.Keep(conn)
	}
	dc.sessionStatement = ""
	return stateKept
}

// askState reports whether the held connection may have advisory locks, or with all, any state.
func (dc *Conn) askState(ctx context.Context, all bool) bool {
	k := &dc.keeping
	locks, other, err := dc.held.AskState(ctx, all)
	if err != nil { // the state may exist, unless the connection is lost
		locks, other = true, all
	}
	if k.ranCode && !k.unlisted && err == nil {
		k.ranCode, k.unlisted = false, dc.held.MayHaveSettingOfCode(ctx)
	}
	other = other || k.unlisted || len(k.unknown) > 0
	k.hasLocks = locks
	k.changed, k.onlyLocks, dc.ownPath = false, !other, dc.ownPath && (other || !all)
	return locks || other
}

// endOtherState resets all state but the advisory locks, and reports whether the Conn is still valid. Settings from
// before the first lock stay with it, because they may be those of a connector.
func (dc *Conn) endOtherState(ctx context.Context) bool {
	k := &dc.keeping
	if !k.active {
		k.withSettings = dc.sessionStatement != ""
	}
	if k.withSettings {
		k.onlyLocks = false
		return !k.active || dc.sessionStatement == ""
	}
	if dc.sessionStatement != "" {
		dc.warnOfLostState()
	}
	dc.hasState, dc.hasLocks, dc.ownPath = false, dc.hasLocks || k.hasLocks, false
	return dc.held.ResetExceptLocks(ctx, dc.cluster.config.AfterConnect) == nil
}

// endLocksOfConn releases the advisory locks that a sql.Conn has added to the kept ones.
func (dc *Conn) endLocksOfConn(ctx context.Context) error {
	before := dc.keeping.locksBefore
	if before == "" {
		return nil
	}
	dc.keeping.locksBefore = ""
	return dc.held.UnlockExcept(ctx, before)
}

// endKeeping is called before the Conn gives up its held connection. It returns true if it has closed the connection.
func (dc *Conn) endKeeping() (closed bool) {
	closed = dc.keeping.active && dc.heldNode.GiveBackKept(dc.held)
	dc.keeping = keeping{}
	return closed
}

// resumeKept prepares the kept connection for the next caller. It returns false if the connection has ended, or another
// node has become the primary.
func (dc *Conn) resumeKept(ctx context.Context) bool {
	config, primary := dc.cluster.config, dc.cluster.nodes.Routes().Primary
	usable := dc.held.Absorb() && (primary == nil || primary == dc.heldNode)
	onlySequences := dc.keeping.onlyLocks && !dc.keeping.hasLocks && !dc.hasLocks
	if onlySequences && (!usable || primary == nil) {
		dc.releaseAll() // the next write can then wait for a primary
		dc.taken = ctx
		return true
	}
	var err error
	ctx = context.WithoutCancel(ctx) // the locks must not end with the context of a caller
	if usable && config.Dialect == nil && calledBy(dbConn) {
		dc.held.Limit(rollbackTimeout, errRollbackTimeout)
		dc.keeping.locksBefore, err = dc.held.AdvisoryLocks(ctx)
		dc.held.Unlimit()
	}
	if usable && err == nil && config.PrepareConn != nil {
		err = dc.held.Use(ctx, func(ctx context.Context, pg *pgx.Conn) (err error) {
			usable, err = config.PrepareConn(ctx, pg)
			return err
		})
	}
	if !usable || err != nil {
		config.Log.WarnContext(ctx, "locks and other state on the server were lost with an idle connection", "node", dc.heldNode.Name())
		return false
	}
	return true
}

// bypasses reports whether q may use another connection than the held one. A program that holds a lock for
// its whole life would otherwise never read on a replica.
func (dc *Conn) bypasses(q *query) bool {
	return dc.keeping.onlyLocks && dc.tx == nil && q.stmt.Class == router.Read && !q.stmt.Is(router.TouchesState)
}

// warnOfLostState logs that the effect of dc.sessionStatement has ended with the statement, because
// the application executed it on the *sql.DB. It logs this once for each cluster.
func (dc *Conn) warnOfLostState() {
	if dc.cluster.warnedLostState.Load() || calledBy(connClose) || dc.cluster.warnedLostState.Swap(true) {
		return
	}
	dc.cluster.config.Log.Warn("state on the server ended with its statement", "statement", dc.sessionStatement, "remedy", "execute it on a session of db.Conn")
}

// Functions for calledBy.
const (
	dbConn    = "database/sql.(*DB).Conn"
	dbConnect = "database/sql.(*DB).conn"
	dbOpener  = "database/sql.(*DB).openNewConnection"
	anyCall   = "database/sql.withLock" // each call of a statement passes it
	dbClose   = "database/sql.(*DB).Close"
	connClose = "database/sql.(*Conn).Close"
)

// calledBy reports whether one of the functions is among the callers. For a *sql.Conn and for a statement on the
// *sql.DB, database/sql calls the same methods of the driver in the same order. Only the call
// stack shows the difference.
func calledBy(functions ...string) bool {
	var callers [64]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(2, callers[:])])
	for {
		frame, more := frames.Next()
		if slices.Contains(functions, frame.Function) {
			return true
		}
		if !more {
			return false
		}
	}
}
