package engine

import (
	"context"
	"database/sql/driver"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
)

// A Dialect makes the statements of database/sql behave as with another driver than pgx. With a dialect, all state
// on the server also outlasts the call that has left it, see keep.go.
type Dialect struct {
	// Arguments encodes the arguments of a statement.
	Arguments pool.Encoder
	// Reader returns the decoder of a column. Its values are text, except for a bytea with the format binary. The
	// function parameter returns a parameter that the server of the connection has reported.
	Reader func(f pgconn.FieldDescription, parameter func(name string) string) func(src []byte) (driver.Value, error)
	// Untyped reports whether Arguments sends the same value for each type of the parameter. If needsUTF8 is true, that holds
	// only for a database with that encoding. If Untyped is nil, connections keep all statements prepared.
	Untyped func(args []any) (untyped, needsUTF8 bool)
}

// chooseMode makes the server parse q for this execution, unless the application has prepared it. That takes a second
// round trip only if the types of the parameters are needed, or their number is wrong.
func (d *Dialect) chooseMode(q *query) {
	if d.Untyped == nil || !q.preparedAt.IsZero() || q.mode != pgx.QueryExecModeCacheStatement {
		return
	}
	q.mode = pgx.QueryExecModeDescribeExec
	fits := len(q.args) == q.stmt.Parameters() || (len(q.args) == 0 && !q.stmt.Is(router.HasPlan)) // PREPARE has parameters of its own
	if untyped, needsUTF8 := d.Untyped(q.args); untyped && fits {
		q.mode, q.needsUTF8 = pgx.QueryExecModeExec, needsUTF8
	}
}

// fitsOneShot returns false if the mode that chooseMode has assumed is wrong for conn.
func (q *query) fitsOneShot(conn *pool.Conn) bool {
	return !q.needsUTF8 || conn.Parameter("server_encoding") == "UTF8"
}

// AsPrepared makes the statements of dc count as prepared at the time t, until it is called with the zero time.
func (dc *Conn) AsPrepared(t time.Time) { dc.preparedAt = t }

// UseDialect must be called before the first connection. defaultLevel is Config.DefaultLevel.
func (c *Cluster) UseDialect(d *Dialect, defaultLevel bool) {
	c.config.Dialect, c.config.DefaultLevel = d, defaultLevel
}

// dialect returns the dialect for the arguments and results of r; nil for pgx's.
func (r *run) dialect() *Dialect {
	if r.q.raw {
		return nil
	}
	return r.dc.cluster.config.Dialect
}

// encoder returns the encoder for the arguments of r; nil for pgx's.
func (r *run) encoder() pool.Encoder {
	if d := r.dialect(); d != nil {
		return d.Arguments
	}
	return nil
}

// planFor returns the decoder for p, with the formats in which its columns are requested.
func (d *Dialect) planFor(p *pool.Prepared, conn *pool.Conn) *columns {
	if c, ok := p.Plan.(*columns); ok {
		return c
	}
	formats := make([]int16, len(p.Fields))
	for i := range formats {
		if p.Fields[i].DataTypeOID == pgtype.ByteaOID {
			formats[i] = pgtype.BinaryFormatCode
		}
	}
	c := d.newColumns(withFormats(p.Fields, formats), conn)
	c.formats, p.Plan = formats, c
	return c
}

func (d *Dialect) newColumns(fields []pgconn.FieldDescription, conn *pool.Conn) *columns {
	n := len(fields)
	c := &columns{fields: fields, names: make([]string, n), read: make([]reader, n), types: make([]*pgtype.Type, n)}
	for i, f := range fields {
		c.names[i], c.read[i] = f.Name, d.Reader(f, conn.Parameter)
	}
	return c
}

// PingAny is like Ping, but any node may answer if none takes writes.
func (dc *Conn) PingAny(ctx context.Context) error {
	if !dc.cluster.nodes.KnownRoutes(ctx).TakesNoWrites {
		return dc.Ping(ctx)
	}
	_, err := dc.ExecContext(ctx, pingText, nil)
	return err
}

// InTransaction reports whether a transaction is open, by BeginTx or by an executed BEGIN.
func (dc *Conn) InTransaction() bool {
	return dc.tx != nil || (dc.held != nil && dc.held.TxStatus() != 'I')
}

// TxContext returns the context of BeginTx, or one that never ends if there is no such transaction.
func (dc *Conn) TxContext() context.Context {
	if dc.tx == nil {
		return context.Background()
	}
	return dc.tx.ctx
}

// FailOnServer makes a transaction that has failed before its BEGIN was executed also fail on the server. Later
// statements then get the server's errors, which depend on the statement.
func (dc *Conn) FailOnServer(ctx context.Context) {
	if dc.failedUnknownToServer() && dc.held != nil && !dc.loan.active && dc.obtainFailed(ctx) == nil {
		dc.tx.failed = false
	}
}

// Check returns the error with which the server refuses to prepare sql. As on the server, that makes an open
// transaction fail. Check returns nil if no connection can tell: the first execution then returns the error.
func (dc *Conn) Check(ctx context.Context, sql string) error {
	t := dc.tx
	onReplica := t != nil && t.onReplica
	var err error
	switch {
	case t != nil && t.failed:
		return errAborted()
	case dc.lost, dc.busy, onReplica && dc.ownPath:
		return nil
	case dc.held != nil && (!onReplica || dc.held.TxStatus() == 'E'):
		err = dc.checkOnHeld(ctx, sql)
	default:
		err = dc.checkOnPrimary(ctx, sql)
	}
	if t != nil && fault.IsServerError(err) && (dc.held == nil || dc.held.TxStatus() != 'E') {
		err = dc.checkInTx(ctx, sql)
	}
	if _, lost := errors.AsType[*pool.LostError](err); lost {
		return nil // the next statement uses another connection, or returns ErrSessionLost
	}
	return err
}

// checkInTx repeats a refused Check inside the transaction, so that it fails on the server.
func (dc *Conn) checkInTx(ctx context.Context, sql string) error {
	if !dc.tx.begun {
		if err := dc.obtain(ctx); err != nil {
			return err
		}
	}
	if dc.held == nil {
		return nil
	}
	return dc.checkOnHeld(ctx, sql)
}

func (dc *Conn) checkOnHeld(ctx context.Context, sql string) error {
	if err := dc.settle(ctx); err != nil {
		return err
	}
	defer dc.resumeLoan()
	return dc.prepareOn(ctx, dc.held, sql)
}

// checkOnPrimary is Check on any connection to the primary. A replica may lack the newest tables.
func (dc *Conn) checkOnPrimary(ctx context.Context, sql string) error {
	c := dc.cluster
	c.nodes.KnownRoutes(ctx)
	answers := func(n topology.Node) bool { return n.State != topology.StateDown }
	if dc.tx == nil && !slices.ContainsFunc(c.nodes.View().Nodes, answers) { // for example because the login is refused
		if err := dc.PingAny(ctx); err != nil {
			return err
		}
	}
	n := c.nodes.Routes().Primary
	if n == nil || c.config.ReplicasOnly || c.config.PrepareConn != nil {
		return nil
	}
	conn, err := n.Borrow(ctx)
	if err != nil {
		return ctx.Err()
	}
	defer n.GiveBack(conn, nil)
	return dc.prepareOn(ctx, conn, sql)
}

// prepareOn prepares sql anew on conn.
func (dc *Conn) prepareOn(ctx context.Context, conn *pool.Conn, sql string) error {
	conn.UseSchema(dc.cluster.catalog.Version())
	conn.Forget(sql)
	_, err := conn.Prepare(ctx, sql, false)
	return err
}
