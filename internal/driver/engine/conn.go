package engine

import (
	"context"
	"database/sql/driver"
	"time"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/pool"
)

// A Conn is a connection of database/sql or heliospgx. helios.Conn says when it keeps a physical connection.
// One goroutine at a time uses it. In the code, dc is a *Conn and conn is a *pool.Conn.
type Conn struct {
	cluster     *Cluster
	number      uint64 // sequence number in the cluster; chooses the shard of counters
	seed        uint64 // state of the balancer's random numbers for this Conn
	hints       nodes.Hints
	args        []any     // buffer for the arguments of the current statement
	execRun     run       // the run of ExecContext; each call reuses it
	onClose     func()    // may be nil
	opened      bool      // whether Cluster.openConns counts the Conn
	ofConnector bool      // whether Cluster.ofConnector counts it
	invalid     bool      // whether IsValid has reported the end of its state
	reused      bool      // whether database/sql has taken it back before
	initialized bool      // whether a connector of the application may have left state on it
	preparedAt  time.Time // see AsPrepared
	counted     bool      // whether the cluster counts the Conn as taken, see usage

	// Memory for later statements and transactions, so that they rarely allocate.
	freeCursor  *cursor // a released cursor; nil if there is none
	freeTx      *tx     // an ended transaction; nil if there is none
	rowsAlloc   allocator[rows]
	handleAlloc allocator[txHandle]

	tx       *tx         // the open transaction of database/sql; nil if there is none
	held     *pool.Conn  // the physical connection that the Conn keeps between statements; nil if there is none
	heldNode *nodes.Node // the node of the held connection
	heldBy   origin
	busy     bool // whether a statement on the held connection is running, or its rows are still being read
	ownBlock bool // whether a transaction that is open on the held connection is left from the last call, and must be rolled back
	alters   bool // whether the schema was changed in a transaction that the application opened with BEGIN

	loan  loan            // the use of the held connection through pgx
	taken context.Context //nolint:containedctx // the context with which the application has taken the Conn; nil if it is not known

	// State on the physical connection that the Conn keeps, see hold.go.
	pinned           bool   // whether the Conn keeps the connection even without a transaction
	hasLocks         bool   // whether there may be advisory locks
	hasState         bool   // whether there may be state that lasts until the Conn is released
	sessionStatement string // name of the first statement that only affects later ones, such as SET; "" if there is none
	ownPath          bool   // whether names may mean other objects than on a new connection
	denied           bool   // whether a statement has failed as if the role of the connection had ended
	lost             bool   // whether the connection has failed, so that its state is lost

	keeping keeping
	access  access
	writes  lastWrites
}

// Cluster returns the cluster of dc.
func (dc *Conn) Cluster() *Cluster { return dc.cluster }

// Prepare returns a statement that executes sql. It sends nothing.
func (dc *Conn) Prepare(sql string) driver.Stmt { return &stmt{dc: dc, sql: sql} }

// ExecContext implements driver.ExecerContext.
func (dc *Conn) ExecContext(ctx context.Context, sql string, args []driver.NamedValue) (driver.Result, error) {
	r := &dc.execRun
	*r = run{dc: dc}
	if err := dc.newQueryByName(ctx, &r.q, sql, dc.values(args)); err != nil {
		return nil, err
	}
	affected, err := r.executeToEnd(ctx)
	switch {
	case err != nil:
		return nil, err
	case r.resultLost:
		return uncounted{fault.Unknown(r.place.node.Name(), errResultLost)}, nil
	}
	return driver.RowsAffected(affected), nil
}

// uncounted is the result of a committed statement whose number of rows is not known.
type uncounted struct{ err error }

// LastInsertId implements driver.Result. PostgreSQL has no such ID.
func (uncounted) LastInsertId() (int64, error) { return driver.RowsAffected(0).LastInsertId() }

// RowsAffected implements driver.Result.
func (u uncounted) RowsAffected() (int64, error) { return 0, u.err }

// QueryContext implements driver.QueryerContext.
func (dc *Conn) QueryContext(ctx context.Context, sql string, args []driver.NamedValue) (driver.Rows, error) {
	c := dc.newCursor(ctx)
	c.run.q.forRows = true
	event, err := c.execute(dc.newQueryByName(ctx, &c.run.q, sql, dc.values(args)))
	if err != nil {
		return nil, err
	}
	c.begin(event)
	r := dc.rowsAlloc.next()
	r.cursor = c
	return r, nil
}

// Ping implements driver.Pinger. It reaches the primary or the node that the context names. With
// target_session_attrs=standby it reaches a replica.
func (dc *Conn) Ping(ctx context.Context) error {
	_, err := dc.ExecContext(With(ctx, OnPrimary), pingText, nil)
	return err
}

// pingText is an empty statement. The server answers it without executing anything.
const pingText = "-- ping"

// ResetSession implements driver.SessionResetter. database/sql calls it before it uses the Conn
// again. IsValid has released everything that is not kept. Only ResetSession returns driver.ErrBadConn: if
// another method returned it, database/sql would repeat the call.
func (dc *Conn) ResetSession(ctx context.Context) error {
	dc.lost, dc.taken, dc.writes.recent = false, ctx, false
	if dc.cluster.nodes.Closed() || (dc.keeping.active && !dc.resumeKept(ctx)) || !dc.enter() {
		return driver.ErrBadConn
	}
	return nil
}

// IsValid implements driver.Validator. database/sql calls it when it returns the Conn to its pool,
// so IsValid releases what the Conn holds, unless it must be kept.
//
// A Conn that loses state on which the application relies is invalid. database/sql then asks the connector for another one,
// and a connector of the application sets its state again.
func (dc *Conn) IsValid() bool {
	dc.reused = true
	if fate := dc.keep(); fate != stateKept {
		dc.invalid = dc.lost || (fate == stateEnds && dc.reliesOnState())
		return dc.Release() && !dc.invalid
	}
	dc.taken = nil
	dc.forgetArguments()
	dc.leave()
	return !dc.cluster.nodes.Closed()
}

// Release is like IsValid, but keeps nothing.
func (dc *Conn) Release() bool {
	if dc.sessionStatement != "" {
		dc.warnOfLostState()
	}
	dc.releaseAll()
	dc.leave()
	return !dc.cluster.nodes.Closed()
}

// Close implements driver.Conn.
func (dc *Conn) Close() error {
	dc.releaseAll()
	dc.leave()
	if dc.opened {
		dc.opened = false
		if dc.ofConnector {
			dc.cluster.ofConnector.Add(-1)
		}
		dc.cluster.openConns.closed()
		if dc.onClose != nil {
			dc.onClose()
		}
	}
	return nil
}

// An allocator hands out new values of a small type, and allocates several of them at once. Each value is
// handed out only once. The zero allocator is ready for use.
type allocator[T any] []T

// allocatedAtOnce is the number of values that are allocated together.
const allocatedAtOnce = 16

// next returns a pointer to a new zero value.
func (s *allocator[T]) next() *T {
	if len(*s) == 0 {
		*s = make([]T, allocatedAtOnce)
	}
	v := &(*s)[0]
	*s = (*s)[1:]
	return v
}

// enter counts dc as taken. It returns false if the cluster is being closed.
func (dc *Conn) enter() bool {
	u := &dc.cluster.usage
	if !dc.counted {
		dc.counted = true
		u.shards[dc.number%uint64(len(u.shards))].count.Add(1)
	}
	if u.closing.Load() { // after the count, so that either CloseWhenUnused sees dc, or dc sees the flag
		dc.leave()
		return false
	}
	return true
}

// leave is the counterpart of enter.
func (dc *Conn) leave() {
	if !dc.counted {
		return
	}
	u := &dc.cluster.usage
	dc.counted = false
	u.shards[dc.number%uint64(len(u.shards))].count.Add(-1)
	if u.closing.Load() {
		dc.cluster.closeIfUnused()
	}
}
