package helios

import (
	"context"
	"database/sql/driver"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/pool"
)

// Conn is the driver's side of a connection of database/sql. It has no socket of its own: each
// statement borrows a physical connection, a [pool.Conn], to the node on which it runs.
//
// A Conn keeps a physical connection during a transaction, and while it holds advisory locks. If it
// has other state on the server, such as settings, temporary tables, LISTEN or PREPARE, it keeps
// the connection until the application releases the Conn.
//
// database/sql uses a Conn from one goroutine at a time. In the code, dc is a *Conn and conn is a
// *pool.Conn.
type Conn struct {
	cluster     *Cluster
	number      uint64      // sequence number in the cluster; chooses the shard of counters
	seed        uint64      // state of the balancer's random numbers for this Conn
	hints       []pool.Hint // the physical connection used last on each node, by node.ordinal
	args        []any       // buffer for the arguments of the current statement
	execRun     run         // the run of ExecContext; each call reuses it
	ownsCluster bool        // whether Close also closes the cluster

	// Memory for later statements and transactions, so that they rarely allocate.
	spareCursor  *cursor // a released cursor; nil if there is none
	spareTx      *tx     // an ended transaction; nil if there is none
	spareRows    spares[rows]
	spareHandles spares[txHandle]

	tx       *tx        // the open transaction of database/sql; nil if there is none
	held     *pool.Conn // the physical connection that the Conn keeps between statements; nil if there is none
	heldNode *node      // the node of the held connection
	busy     bool       // whether a statement on the held connection is running, or its rows are still being read
	ownBlock bool       // whether the driver has wrapped the last statement on the held connection in a transaction
	alters   bool       // whether the schema was changed in a transaction that the application opened with BEGIN

	// State on the physical connection that the Conn keeps, see hold.go.
	pinned           bool       // whether the Conn keeps the connection even without a transaction
	hasLocks         bool       // whether there may be advisory locks
	hasState         bool       // whether there may be state that lasts until the Conn is released
	sessionStatement string     // name of the first statement that only affects later ones, such as SET; "" if there is none
	lentTo           []*Session // sessions whose reads must see what the application writes through PgxConn
	lost             bool       // whether the connection has failed, so that its state is lost
}

// Interfaces that database/sql looks for in a connection.
var (
	_ driver.Conn               = (*Conn)(nil)
	_ driver.ConnPrepareContext = (*Conn)(nil)
	_ driver.ConnBeginTx        = (*Conn)(nil)
	_ driver.ExecerContext      = (*Conn)(nil)
	_ driver.QueryerContext     = (*Conn)(nil)
	_ driver.Pinger             = (*Conn)(nil)
	_ driver.SessionResetter    = (*Conn)(nil)
	_ driver.Validator          = (*Conn)(nil)
	_ driver.NamedValueChecker  = (*Conn)(nil)
)

// ExecContext implements driver.ExecerContext.
func (dc *Conn) ExecContext(ctx context.Context, sql string, args []driver.NamedValue) (driver.Result, error) {
	r := &dc.execRun
	*r = run{dc: dc}
	if err := dc.newQuery(ctx, &r.q, sql, dc.values(args)); err != nil {
		return nil, err
	}
	affected, err := r.executeToEnd(ctx)
	switch {
	case err != nil:
		return nil, err
	case r.resultLost:
		return uncounted{unknown(r.place.node.name, errResultLost)}, nil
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
	if err := dc.newQuery(ctx, &c.run.q, sql, dc.values(args)); err != nil {
		c.release()
		return nil, err
	}
	event, err := c.run.execute(ctx)
	if err != nil {
		c.release()
		return nil, err
	}
	c.begin(event)
	return dc.newRows(c), nil
}

// PrepareContext implements driver.ConnPrepareContext. It sends nothing: each physical connection
// prepares the text when it first executes it. An error in the text is therefore returned by the
// first execution.
func (dc *Conn) PrepareContext(_ context.Context, sql string) (driver.Stmt, error) {
	return &stmt{dc: dc, sql: sql}, nil
}

// Prepare implements driver.Conn.
func (dc *Conn) Prepare(sql string) (driver.Stmt, error) {
	return dc.PrepareContext(context.Background(), sql)
}

// CheckNamedValue implements driver.NamedValueChecker. It accepts every value, because pgx encodes
// the values later. It must not store an [Option] in the Conn: database/sql may give up the statement
// after this call, and the Option would then apply to the next statement.
func (dc *Conn) CheckNamedValue(*driver.NamedValue) error { return nil }

// Ping implements driver.Pinger. It reaches the primary or the node that the context names. With
// target_session_attrs=standby it reaches a replica.
func (dc *Conn) Ping(ctx context.Context) error {
	_, err := dc.ExecContext(Primary(ctx), pingText, nil)
	return err
}

// pingText is an empty statement. The server answers it without executing anything.
const pingText = "-- ping"

// ResetSession implements driver.SessionResetter. database/sql calls it before it uses the Conn
// again. IsValid has already released everything. Only ResetSession returns driver.ErrBadConn: if
// another method returned it, database/sql would repeat the call.
func (dc *Conn) ResetSession(context.Context) error {
	dc.lost = false
	if dc.cluster.closed.Load() {
		return driver.ErrBadConn
	}
	return nil
}

// IsValid implements driver.Validator. database/sql calls it when it returns the Conn to its pool,
// so IsValid releases what the Conn holds.
func (dc *Conn) IsValid() bool {
	if dc.sessionStatement != "" {
		dc.warnOfLostState()
	}
	dc.endSession()
	return !dc.cluster.closed.Load()
}

// Close implements driver.Conn.
func (dc *Conn) Close() error {
	dc.endSession()
	if dc.ownsCluster {
		return dc.cluster.Close()
	}
	return nil
}

// Raw returns dc itself. Packages that wrap drivers return the wrapped connection with a method of
// this name, so programs can call Raw with and without a wrapper.
func (dc *Conn) Raw() driver.Conn { return dc }

// Conn returns a pgx connection to the primary for what only pgx offers: COPY, large objects and
// batches. Stop using it before the function passed to sql.Conn.Raw returns. The Conn keeps this
// physical connection until the application releases the Conn.
//
// Conn returns nil if there was no connection within failover_wait. [Conn.PgxConn] returns the
// reason.
func (dc *Conn) Conn() *pgx.Conn {
	conn, err := dc.PgxConn(context.Background())
	if err != nil {
		dc.cluster.log.Warn("no connection to the primary for Conn.Conn", "error", err)
		return nil
	}
	return conn
}

// PgxConn is like [Conn.Conn], but takes a context and returns an error. If ctx names a node, see
// [Node], the connection is to that node.
func (dc *Conn) PgxConn(ctx context.Context) (*pgx.Conn, error) {
	if dc.busy {
		return nil, errBusy
	}
	if dc.held != nil {
		if err := dc.settle(ctx); err != nil {
			return nil, err
		}
	}
	if dc.held == nil || dc.tx != nil && !dc.tx.begun { // BEGIN is sent with the first statement, and pgx would not send it
		r := run{dc: dc}
		if err := dc.newQuery(Primary(ctx), &r.q, pinText, nil); err != nil {
			return nil, err
		}
		if wish := wishOf(ctx); wish != nil {
			r.q.wish = *wish
		}
		event, err := r.execute(ctx)
		if err != nil {
			return nil, err
		}
		for err == nil && event != pool.EventEnd {
			event, err = r.conn.Next(ctx)
		}
		if err = r.finish(ctx, err); err != nil {
			return nil, err
		}
		if dc.held == nil {
			return nil, ErrSessionLost
		}
	}
	dc.hasState = true
	if t := dc.tx; t != nil && !t.onReplica { // the application may do anything in the transaction
		t.wrote, t.unidentified, t.setsLocal = true, true, true
	}
	dc.held.DirtyStatements()
	dc.held.DirtyOpaque()
	dc.held.ForgetPlans() // the application may register types, which changes how columns are decoded
	dc.lend(ctx)
	return dc.held.Pgx()
}

// lend marks the sessions whose reads must see what the application writes through the pgx
// connection. These are the session of the context and the session of the whole *sql.DB.
// endSession removes the mark.
func (dc *Conn) lend(ctx context.Context) {
	if dc.lentTo != nil {
		return
	}
	dc.lentTo = dc.cluster.sessionsOf(ctx)
	dc.cluster.relatives(dc.heldNode, func(o *Cluster) { dc.lentTo = append(dc.lentTo, &o.dbSession) })
	for _, session := range dc.lentTo {
		session.lent.Add(1)
	}
}

// pinText is a statement that makes the Conn keep its physical connection. It has no effect: nothing
// listens to this channel. A standby accepts it too (standard_ProcessUtility in utility.c).
const pinText = "UNLISTEN helios_pin"

// hintFor returns the place where dc remembers its last physical connection to n.
func (dc *Conn) hintFor(n *node) *pool.Hint {
	if n.ordinal >= len(dc.hints) {
		dc.hints = append(dc.hints, make([]pool.Hint, n.ordinal+1-len(dc.hints))...)
	}
	return &dc.hints[n.ordinal]
}
