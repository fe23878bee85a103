package engine

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// A tx is a transaction of database/sql. Its BEGIN is sent with the first statement, and COMMIT is
// sent together with the query for the position of the commit. A transaction with n statements
// therefore takes n+1 round trips.
type tx struct {
	dc        *Conn
	ctx       context.Context //nolint:containedctx // the context of BeginTx, for Commit and the tracer
	session   *session.State  // the session whose later reads must see the writes of the transaction
	options   *Options        // routing options of the context of BeginTx; nil if there are none
	begin     string          // the BEGIN with its options
	level     pgx.TxIsoLevel  // in that BEGIN; "" for the default
	readWrite bool            // whether it overrides default_transaction_read_only
	begun     bool            // whether the BEGIN was sent
	failed    bool            // whether the transaction has failed, so that only ROLLBACK is possible

	// Where it runs.
	anyMode          bool      // whether it leaves its access mode to the server, and has executed nothing
	declaredReadOnly bool      // whether the application has begun it as read-only
	mayUseReplica    bool      // whether it is read-only and not serializable
	namesLevel       bool      // whether mayUseReplica is true and its BEGIN has an isolation level
	onReplica        bool      // whether the driver has chosen a replica for it
	settings         []setting // statements such as SET LOCAL, as long as the transaction may begin again
	reads            int       // number of statements that are not settings
	repeatableRead   bool      // whether its BEGIN names that level, and no statement has changed it
	setsLevel        bool      // whether a statement may have changed its isolation level
	movedFor         string    // why it has begun again on the primary; "" if it has not
	replayed         wal.LSN   // position that its replica is known to have replayed

	// What its statements may have done.
	wrote          bool // changed data
	lockedRows     bool // wrote or locked rows; unlike a read, such a statement does not record what it has seen
	invalidates    bool // made prepared statements invalid, as DDL does
	notifies       bool // sent a notification
	setsLocal      bool // changed synchronous_commit for the transaction
	hidesSet       bool // left a trigger that does so during the commit
	setsSession    bool // changed a setting of the server session
	ranCode        bool // ran code that may have done so
	stateOnReplica bool // changed a setting on a replica; the setting is lost after the COMMIT

	footprint router.Footprint // of all statements so far; valid once touched is set
	touched   bool
	stmts     []*router.Statement // those from which footprint follows

	identity     pool.Identity // the transaction ID and a position after its last write; zero if they are not known
	unidentified bool          // whether a statement may have written after that position
}

// rollbackTimeout limits a ROLLBACK. Closing the connection has the same effect.
const rollbackTimeout = 5 * time.Second

var errRollbackTimeout = fmt.Errorf("no answer to ROLLBACK within %v", rollbackTimeout)

// errAborted returns PostgreSQL's error for a statement in a failed transaction.
func errAborted() error {
	return &pgconn.PgError{
		Severity: "ERROR", Code: "25P02",
		Message: "current transaction is aborted, commands ignored until end of transaction block",
	}
}

// errInTx means that there already is a transaction, from BeginTx or from an executed BEGIN.
var errInTx = errors.New("helios: a transaction is already open on this connection")

// BeginTx implements driver.ConnBeginTx. A read-only transaction runs on a replica that has
// replayed what the session must see. It runs on the primary if its first statement requires that,
// or if it is serializable, because standbys refuse that level.
func (dc *Conn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	level, err := isolationLevel(sql.IsolationLevel(opts.Isolation))
	if err != nil {
		return nil, err
	}
	t := dc.newTx(level)
	if opts.ReadOnly {
		t.declareReadOnly()
	}
	t.readWrite = !opts.ReadOnly && dc.cluster.config.Dialect != nil && !dc.cluster.config.ReplicasOnly
	return dc.open(ctx, t)
}

// newTx returns a transaction with an isolation level, or with the default for "". It reuses an ended one if there is one.
func (dc *Conn) newTx(level pgx.TxIsoLevel) *tx {
	t := dc.freeTx
	if t == nil {
		t = new(tx)
	}
	dc.freeTx = nil
	t.begin, t.level = "BEGIN", level
	if level != "" {
		t.begin += " ISOLATION LEVEL " + strings.ToUpper(string(level))
	}
	return t
}

// declareReadOnly makes t a read-only transaction. It can run on a replica unless it is serializable,
// because standbys refuse that level.
func (t *tx) declareReadOnly() {
	t.mayUseReplica = t.level != pgx.Serializable
	t.namesLevel = t.mayUseReplica && t.level != ""
	t.repeatableRead = t.level == pgx.RepeatableRead
	t.begin += " READ ONLY"
	t.declaredReadOnly = true
}

// beginOn returns the BEGIN for conn. lib/pq always adds READ WRITE, which matters only with another default.
// PostgreSQL 13 does not report the default.
func (t *tx) beginOn(conn *pool.Conn) string {
	if t.readWrite && conn.Parameter("default_transaction_read_only") != "off" {
		return t.begin + " READ WRITE"
	}
	return t.begin
}

// open makes t the transaction of dc. It sends nothing.
func (dc *Conn) open(ctx context.Context, t *tx) (Tx, error) {
	switch {
	case dc.tx != nil:
		return nil, errInTx
	case dc.lost:
		return nil, fault.Unsent("", fault.ErrSessionLost)
	case ctx.Err() != nil:
		return nil, fault.Interrupted(ctx, context.Cause(ctx))
	case dc.busy:
		return nil, errBusy
	case dc.held != nil:
		if err := dc.settle(ctx); err != nil {
			return nil, err
		}
		if dc.held.TxStatus() != 'I' {
			dc.resumeLoan()
			return nil, errInTx
		}
	}
	t.dc, t.ctx, t.options = dc, ctx, OptionsOf(ctx)
	dc.tx = t
	if dc.loan.active { // the application may execute the first statement through pgx
		if _, err := dc.lend(ctx); err != nil {
			t.tryRollback()
			return nil, err
		}
	}
	h := dc.handleAlloc.next()
	h.tx = t
	return h, nil
}

func isolationLevel(level sql.IsolationLevel) (pgx.TxIsoLevel, error) {
	switch level {
	case sql.LevelDefault:
		return "", nil
	case sql.LevelReadUncommitted:
		return pgx.ReadUncommitted, nil
	case sql.LevelReadCommitted:
		return pgx.ReadCommitted, nil
	case sql.LevelRepeatableRead, sql.LevelSnapshot:
		return pgx.RepeatableRead, nil
	case sql.LevelSerializable:
		return pgx.Serializable, nil
	case sql.LevelWriteCommitted, sql.LevelLinearizable:
	}
	return "", fmt.Errorf("helios: PostgreSQL has no isolation level %q", level)
}

// add makes q part of the transaction. Some statements return a wrong result on a replica, without
// an error. If the transaction runs on a replica, add returns an error for such a statement.
func (t *tx) add(ctx context.Context, q *query) error {
	dc := t.dc
	if t.anyMode {
		t.chooseMode(ctx, q)
	}
	q.readOnlyTx, q.writingTx, q.namesLevel = t.mayUseReplica, !t.mayUseReplica, t.namesLevel
	if t.mayUseReplica {
		if t.reads == 0 && q.stmt.Verb == "SET" && q.stmt.Is(router.NamesIsolation) {
			t.repeatableRead, t.setsLevel = false, true
		}
		q.snapshotPerStmt = !t.mayHaveOneSnapshot()
	}
	if t.onReplica && dc.held != nil && !dc.busy {
		if err := t.chooseNodeAgain(ctx, q); err != nil {
			return err
		}
	}
	q.onReplica = t.mayUseReplica && (dc.held == nil || t.runsOnReplica(dc.heldNode))
	if t.onReplica && dc.held != nil && q.wrongOnReplica(dc.cluster) {
		if q.stmt.HasUnknown() {
			return fault.Unsent(dc.heldNode.Name(), errors.New("the read-only transaction runs on a replica, and the catalog has not told what the names in the statement mean: repeat the transaction, or begin it with helios.Primary(ctx)"))
		}
		return fault.Unsent(dc.heldNode.Name(), fmt.Errorf("the read-only transaction runs on a replica, and the statement belongs on the primary (%s): begin the transaction with helios.Primary(ctx)", q.stmt.Reason))
	}
	if t.mayUseReplica {
		t.record(q)
	}
	return nil
}

// chooseMode is called for the first statement. A program that has named only standbys may begin with a read, because a standby
// makes each transaction read-only. A write, or a standby that has been the primary, means that a failover may be in progress.
func (t *tx) chooseMode(ctx context.Context, first *query) {
	t.anyMode = false
	reads := first.stmt.Class == router.Read || first.stmt.EndsWithTx || first.hint() == router.HintReplica
	if reads && t.dc.cluster.nodes.KnownRoutes(ctx).OnlyStandbys {
		t.declareReadOnly()
	}
}

// runsOnReplica reports whether n, the node of the transaction, is a replica.
func (t *tx) runsOnReplica(n *nodes.Node) bool {
	if v := nodes.In(t.dc.cluster.nodes.View(), n.Name()); v != nil {
		return v.Role == topology.RoleReplica
	}
	return t.onReplica // n was removed from the cluster
}

// place records the node of r if r begins the transaction. t may be nil.
func (t *tx) place(r *run) {
	if t != nil && !t.begun {
		t.onReplica = r.place.replica
		r.q.onReplica = t.mayUseReplica && t.runsOnReplica(r.place.node)
	}
}

// asksIdentity reports whether the driver asks for the transaction ID after the statement. The
// query takes the snapshot of the transaction. The driver therefore does not ask after reads, or
// after the statements that applications send before the snapshot, such as LOCK and SET.
func (t *tx) asksIdentity(q *query) bool {
	if t.mayUseReplica || !q.writes() || t.dc.cluster.config.ResolveOff {
		return false
	}
	extendedProtocol := q.stmt.Count == 1 || q.batch != nil
	queryMayFollow := extendedProtocol && !q.stmt.TxControl && !q.stmt.Is(router.CopiesWithClient)
	hasSnapshot := t.identity.XID != 0 || !q.stmt.Is(router.PrecedesSnapshot)
	return queryMayFollow && hasSnapshot
}

// beforeSend records what the statement may do, before it is sent.
func (t *tx) beforeSend(q *query) {
	t.begun = true
	t.wrote = t.wrote || (q.writes() && t.dc.access.wrote)
	t.setsLocal, t.hidesSet = t.setsLocal || q.setsLocal(), t.hidesSet || q.hidesSet
	if t.onReplica && q.setsLocal() && !q.stmt.EndsWithTx {
		t.noteSettings(q)
	}
	t.invalidates = t.invalidates || (q.stmt.Invalidates && q.stmt.Class != router.Session)
	if t.asksIdentity(q) {
		t.identity = pool.Identity{} // the known position may be before the WAL of this statement
	} else {
		t.unidentified = t.unidentified || (q.writes() && !q.stmt.Is(router.Savepoint|router.PrecedesSnapshot))
	}
	t.session = q.session
	t.addFootprint(q)
}

// noteSettings records whether q may change a setting beyond the transaction.
func (t *tx) noteSettings(q *query) {
	switch stmt := q.stmt; {
	case stmt.Verb == "DO": // the server keeps its code nowhere, and does not list the settings of the application
		t.setsSession = t.setsSession || stmt.Is(router.MaySetUnlisted)
	case stmt.SetsLocal && stmt.UsesState:
		t.setsSession = t.setsSession || stmt.Verb == "RESET" || stmt.NeedsSessionWith(q.args, true)
	}
	t.ranCode = t.ranCode || q.maySetInCode()
}

// leftSetting reports whether the committed transaction may have changed a setting of its server session. Behind a
// pooler, no caller can rely on what a function has set.
func (t *tx) leftSetting(ctx context.Context, conn *pool.Conn) bool {
	return t.setsSession || (t.ranCode && !conn.Pooled() && conn.MayHaveSettings(ctx))
}

// maxTxStatements is the number of different texts above which a transaction counts for all tables.
const maxTxStatements = 256

// addFootprint adds the tables that q writes to those of the transaction. A read shows what others have written.
func (t *tx) addFootprint(q *query) {
	if q.stmt.Count == 0 || q.stmt.Is(router.Savepoint|router.OnlySets) {
		return
	}
	t.lockedRows = t.lockedRows || q.writes()
	f := q.stmt.Footprint
	switch {
	case slices.Contains(t.stmts, q.stmt):
	case len(t.stmts) < maxTxStatements:
		t.stmts = append(t.stmts, q.stmt)
	default:
		f.Reveals = true
	}
	if !t.touched {
		t.touched, t.footprint = true, f
		return
	}
	t.footprint.Writes, t.footprint.Reveals = t.footprint.Writes.Union(f.Writes), t.footprint.Reveals || f.Reveals
}

// newTrace returns the trace of the end of the transaction. It returns nil if there is nothing to
// end on the server, or if neither a tracer nor the log needs the trace.
func (t *tx) newTrace(sql string) *trace {
	if !t.begun || t.dc.held == nil {
		return nil
	}
	trace := t.dc.cluster.newTrace(sql, 0)
	if trace == nil {
		return nil
	}
	trace.start(t.ctx, t.dc.held.Peek(), &query{})
	trace.completed(sql)
	trace.sent(&place{node: t.dc.heldNode, reason: "the transaction runs there"})
	return trace
}

// tryRollback is Rollback without the tracer.
func (t *tx) tryRollback() {
	defer t.end()
	t.leaveReplica()
	if (t.begun || t.failed) && t.dc.held != nil {
		t.rollback()
	}
}

// rollback rolls the transaction back on the server and gives the connection back. If a statement
// was interrupted and dc does not keep the connection, the pool does the rest in the background: it
// cancels the statement and rolls back.
func (t *tx) rollback() {
	dc := t.dc
	defer t.releaseConn()
	showedRows := t.footprint.Reveals || t.footprint.Writes.Generation == 0 // of others, for example by FOR UPDATE
	if t.lockedRows && showedRows && t.session != nil {
		dc.cluster.ledger.SawOutside(t.session)
	}
	if !dc.pinned && !dc.held.Idle() {
		return
	}
	ctx := context.Background()
	if dc.settle(ctx) != nil || dc.held.TxStatus() == 'I' {
		return
	}
	dc.held.Limit(rollbackTimeout, errRollbackTimeout)
	err := dc.sendRollback(ctx)
	dc.held.Unlimit()
	if err != nil {
		dc.held.Abort(err)
	}
}

// leaveReplica makes sure that dc does not keep the connection after a transaction on a replica,
// even if there is state on the connection. Later statements may have to run on another node.
// If all statements run on replicas, a lent connection stays.
func (t *tx) leaveReplica() {
	if dc := t.dc; t.onReplica && (!dc.loan.open || !dc.cluster.config.ReplicasOnly) {
		dc.pinned = false
	}
}

// end closes the transaction. dc remains usable, even if the connection was lost. But if other
// state of dc was lost with the connection, the next statement fails.
func (t *tx) end() {
	if t.dc.pgxBusy() { // no COMMIT or ROLLBACK could be sent
		t.dc.loseSession(errBusy) //nolint:errcheck // the next statement returns it
	}
	t.dc.tx = nil
	t.dc.endCall()
	t.dc.resumeLoan()
	if !t.dc.pinned {
		t.dc.lost = t.stateOnReplica
	}
}

// releaseConn gives the connection of the transaction back, unless dc keeps it.
func (t *tx) releaseConn() {
	dc := t.dc
	dc.busy = false
	if dc.pinned || dc.held == nil {
		return
	}
	if dc.loan.open {
		dc.revokeLoan()
	}
	dc.giveBackHeld()
}
