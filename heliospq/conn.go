package heliospq

import (
	"cmp"
	"context"
	dbsql "database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/router"
)

// A conn is a connection of database/sql. It converts the errors of the engine, and adds COPY.
type conn struct {
	codec   *codec
	inner   *engine.Conn
	copying *copyIn // has inner while a COPY is running; nil otherwise
}

// Interfaces that database/sql looks for in a connection.
var (
	_ driver.ConnPrepareContext = (*conn)(nil)
	_ driver.ConnBeginTx        = (*conn)(nil)
	_ driver.ExecerContext      = (*conn)(nil)
	_ driver.QueryerContext     = (*conn)(nil)
	_ driver.Pinger             = (*conn)(nil)
	_ driver.SessionResetter    = (*conn)(nil)
	_ driver.Validator          = (*conn)(nil)
	_ driver.NamedValueChecker  = (*conn)(nil)
)

var errCopying = errors.New("pq: there is already a query being processed on this connection: end the COPY with Exec without arguments")

// Raw returns the connection of package helios, for [helios.ConnOf].
func (c *conn) Raw() driver.Conn { return (*helios.Conn)(c.inner) }

// ExecContext implements driver.ExecerContext.
func (c *conn) ExecContext(ctx context.Context, sql string, args []driver.NamedValue) (driver.Result, error) {
	if c.isCopying() {
		return nil, errCopying
	}
	ctx, done := c.withinTx(ctx)
	defer done()
	c.inner.FailOnServer(ctx)
	result, err := c.inner.ExecContext(ctx, sql, args)
	return result, c.statementError(ctx, err, sql, args)
}

// QueryContext implements driver.QueryerContext.
func (c *conn) QueryContext(ctx context.Context, sql string, args []driver.NamedValue) (driver.Rows, error) {
	if c.isCopying() {
		return nil, errCopying
	}
	ctx, done := c.withinTx(ctx)
	c.inner.FailOnServer(ctx)
	inner, err := c.inner.QueryContext(ctx, sql, args)
	if err != nil {
		defer done()
		return nil, c.statementError(ctx, err, sql, args)
	}
	return rows{inner.(engineRows), done}, nil //nolint:forcetypeassert // the engine has no other rows
}

// withinTx returns a context that also ends with that of BeginTx, which cancels a running statement in lib/pq. The caller
// must call done after the statement.
func (c *conn) withinTx(ctx context.Context) (_ context.Context, done func()) {
	ofTx := c.inner.TxContext()
	if ofTx.Done() == nil || ofTx.Done() == ctx.Done() {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(ofTx, func() { cancel(context.Cause(ofTx)) })
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// statementError converts the error of a statement. lib/pq prepares every text with arguments, so the server
// refuses one with several statements. helios would not send it.
func (c *conn) statementError(ctx context.Context, err error, sql string, args []driver.NamedValue) error {
	if err != nil && !fault.IsServerError(err) && hasValues(args) && router.Classify(sql).Count > 1 {
		err = cmp.Or(c.inner.Check(ctx, sql), err)
	}
	return convertError(err, sql)
}

// hasValues reports whether args has more than options of helios.
func hasValues(args []driver.NamedValue) bool {
	return slices.ContainsFunc(args, func(arg driver.NamedValue) bool { return !engine.IsOption(arg.Value) })
}

// PrepareContext implements driver.ConnPrepareContext.
func (c *conn) PrepareContext(ctx context.Context, sql string) (driver.Stmt, error) {
	if c.isCopying() {
		return nil, errCopying
	}
	c.inner.FailOnServer(ctx)
	if router.Classify(sql).Verb == "COPY" {
		return c.beginCopy(ctx, sql)
	}
	return c.prepareText(ctx, sql)
}

// prepareText returns a statement for sql, unless the server refuses to prepare it.
func (c *conn) prepareText(ctx context.Context, sql string) (driver.Stmt, error) {
	now := time.Now()
	if err := c.inner.Check(ctx, sql); err != nil {
		return nil, convertError(err, sql)
	}
	return &stmt{c, sql, now}, nil
}

// Prepare implements driver.Conn.
func (c *conn) Prepare(sql string) (driver.Stmt, error) {
	return c.PrepareContext(context.Background(), sql)
}

// BeginTx implements driver.ConnBeginTx.
func (c *conn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	if c.isCopying() {
		return nil, errCopying
	}
	if dbsql.IsolationLevel(opts.Isolation) == dbsql.LevelSnapshot { // pgx takes it for repeatable read
		return nil, fmt.Errorf("pq: isolation level not supported: %d", opts.Isolation)
	}
	inner, err := c.inner.BeginTx(ctx, opts)
	if err != nil {
		return nil, convertError(err, "")
	}
	return tx{c, inner}, nil
}

// Begin implements driver.Conn.
func (c *conn) Begin() (driver.Tx, error) { return c.BeginTx(context.Background(), driver.TxOptions{}) }

// Ping implements driver.Pinger.
func (c *conn) Ping(ctx context.Context) error {
	if c.isCopying() {
		return errCopying
	}
	return convertError(c.inner.PingAny(ctx), "")
}

// ResetSession implements driver.SessionResetter.
func (c *conn) ResetSession(ctx context.Context) error { return c.inner.ResetSession(ctx) }

// IsValid implements driver.Validator.
func (c *conn) IsValid() bool {
	c.copying.abort()
	return c.inner.IsValid()
}

// Close implements driver.Conn.
func (c *conn) Close() error {
	c.copying.abort()
	return c.inner.Close()
}

// A tx is a transaction.
type tx struct {
	conn  *conn
	inner driver.Tx
}

// Commit implements driver.Tx. It commits nothing while a COPY is running, because its rows may be incomplete.
func (t tx) Commit() error {
	if t.conn.isCopying() {
		return errors.Join(errCopying, t.Rollback())
	}
	return convertError(t.inner.Commit(), "")
}

// Rollback implements driver.Tx.
func (t tx) Rollback() error {
	t.conn.copying.abort()
	return convertError(t.inner.Rollback(), "")
}

// A stmt is a prepared statement. Each physical connection prepares its text before the first execution there.
type stmt struct {
	conn *conn
	sql  string
	made time.Time
}

// ExecContext implements driver.StmtExecContext.
func (s *stmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	s.conn.inner.AsPrepared(s.made)
	defer s.conn.inner.AsPrepared(time.Time{})
	return s.conn.ExecContext(ctx, s.sql, args)
}

// QueryContext implements driver.StmtQueryContext.
func (s *stmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	s.conn.inner.AsPrepared(s.made)
	defer s.conn.inner.AsPrepared(time.Time{})
	return s.conn.QueryContext(ctx, s.sql, args)
}

// Exec implements driver.Stmt.
func (s *stmt) Exec(args []driver.Value) (driver.Result, error) {
	return s.ExecContext(context.Background(), engine.Numbered(args))
}

// Query implements driver.Stmt.
func (s *stmt) Query(args []driver.Value) (driver.Rows, error) {
	return s.QueryContext(context.Background(), engine.Numbered(args))
}

// NumInput implements driver.Stmt. The execution checks the number, because options of helios do not count.
func (s *stmt) NumInput() int { return -1 }

// Close implements driver.Stmt.
func (s *stmt) Close() error { return nil }
