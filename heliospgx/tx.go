package heliospgx

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
)

// A block is a transaction of the server, with everything that its savepoints share.
type block struct {
	conn       *Conn
	tx         engine.Tx // nil after the end
	ownsConn   bool      // whether the end of the transaction releases conn
	savepoints int
	objects    pgx.Tx // the transaction of pgx for large objects; nil if there is none
}

// transaction implements pgx.Tx for a transaction, and for a savepoint in it.
type transaction struct {
	*block
	savepoint string // "" for the transaction itself
	released  bool   // whether the savepoint was released or rolled back
}

// open returns pgx.ErrTxClosed after Commit and Rollback, and after Release of the connection, which
// then belongs to another caller.
func (t *transaction) open() error {
	if t.tx == nil || t.released || t.conn.pool == nil {
		return pgx.ErrTxClosed
	}
	return nil
}

// Begin implements pgx.Tx. It sets a savepoint.
func (t *transaction) Begin(ctx context.Context) (pgx.Tx, error) {
	if err := t.open(); err != nil {
		return nil, err
	}
	t.savepoints++
	name := "sp_" + strconv.Itoa(t.savepoints)
	if _, err := t.conn.Exec(ctx, "SAVEPOINT "+name); err != nil {
		return nil, err
	}
	return &transaction{block: t.block, savepoint: name}, nil
}

// Commit implements pgx.Tx. If ctx has ended before, the transaction is rolled back. If it ends
// while Commit waits for the answer, the error is [helios.ErrOutcomeUnknown].
func (t *transaction) Commit(ctx context.Context) error {
	switch {
	case t.open() != nil:
		return pgx.ErrTxClosed
	case t.savepoint != "":
		return t.endSavepoint(ctx, "RELEASE SAVEPOINT ")
	case ctx.Err() != nil:
		t.Rollback(ctx) //nolint:errcheck // it always succeeds
		return fmt.Errorf("helios: %w: %w", helios.ErrNotCommitted, context.Cause(ctx))
	}
	defer t.end()
	t.finish(ctx)
	return t.tx.CommitContext(ctx)
}

// Rollback implements pgx.Tx. The end of a transaction does not need ctx: if the server does not
// answer, the driver closes the connection.
func (t *transaction) Rollback(ctx context.Context) error {
	switch {
	case t.open() != nil:
		return pgx.ErrTxClosed
	case t.savepoint != "":
		return t.endSavepoint(ctx, "ROLLBACK TO SAVEPOINT ")
	}
	defer t.end()
	t.finish(ctx)
	return t.tx.Rollback()
}

// finish closes everything that still uses the transaction.
func (b *block) finish(ctx context.Context) {
	b.conn.finishLast()
	if b.objects != nil { // large objects must not use the connection when another caller has it
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), objectsTimeout)
		defer cancel()
		b.objects.Commit(ctx) //nolint:errcheck // it sends noStatement; if that fails, the end of the transaction fails too
	}
}

// objectsTimeout is the time limit for the answer to noStatement.
const objectsTimeout = 5 * time.Second

// end closes the transaction.
func (b *block) end() {
	b.tx = nil
	if b.ownsConn {
		b.conn.Release()
	}
}

// endSavepoint releases the savepoint, or rolls back to it.
func (t *transaction) endSavepoint(ctx context.Context, command string) error {
	_, err := t.conn.Exec(ctx, command+t.savepoint)
	t.released = true
	return err
}

// Exec implements pgx.Tx.
func (t *transaction) Exec(ctx context.Context, sql string, arguments ...any) (pgconn.CommandTag, error) {
	if err := t.open(); err != nil {
		return pgconn.CommandTag{}, err
	}
	return t.conn.Exec(ctx, sql, arguments...)
}

// Query implements pgx.Tx.
func (t *transaction) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if err := t.open(); err != nil {
		return failedRows(err), err
	}
	return t.conn.Query(ctx, sql, args...)
}

// QueryRow implements pgx.Tx.
func (t *transaction) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	rows, _ := t.Query(ctx, sql, args...)
	return row{rows}
}

// SendBatch implements pgx.Tx.
func (t *transaction) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	if err := t.open(); err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	return t.conn.SendBatch(ctx, b)
}

// CopyFrom implements pgx.Tx.
func (t *transaction) CopyFrom(ctx context.Context, tableName pgx.Identifier, columnNames []string, rowSrc pgx.CopyFromSource) (int64, error) {
	if err := t.open(); err != nil {
		return 0, err
	}
	return t.conn.CopyFrom(ctx, tableName, columnNames, rowSrc)
}

// Prepare implements pgx.Tx. Until the connection is released, name can be used instead of sql.
func (t *transaction) Prepare(ctx context.Context, name, sql string) (described *pgconn.StatementDescription, err error) {
	if err := t.open(); err != nil {
		return nil, err
	}
	err = t.conn.withPgx(ctx, func(pg *pgx.Conn) (err error) {
		if name != "" && name != sql && t.conn.dc.Text(ctx, name) == name { // an earlier caller may have left this name
			if err := pg.Deallocate(ctx, name); err != nil {
				return err
			}
		}
		described, err = pg.Prepare(ctx, name, sql)
		return err
	})
	return described, err
}

// noStatement replaces the BEGIN and COMMIT of pgx, so that pgx returns a pgx.Tx for the open transaction.
const noStatement = "-- large objects"

// LargeObjects implements pgx.Tx. If there is no connection, the methods of the result return
// pgx.ErrTxClosed.
func (t *transaction) LargeObjects() pgx.LargeObjects {
	if t.open() == nil && t.objects == nil {
		ctx := context.Background()
		t.conn.withPgx(ctx, func(pg *pgx.Conn) (err error) { //nolint:errcheck // the method of pgx returns no error
			t.objects, err = pg.BeginTx(ctx, pgx.TxOptions{BeginQuery: noStatement, CommitQuery: noStatement})
			return err
		})
	}
	if t.objects != nil {
		return t.objects.LargeObjects()
	}
	var none pgx.Batch
	none.BeginTx(pgx.TxOptions{})
	return pgx.FailedBatchResults(&none, pgx.ErrTxClosed).Tx().LargeObjects()
}

// Conn implements pgx.Tx. It is like [Conn.Conn], for the connection of the transaction.
func (t *transaction) Conn() *pgx.Conn { return t.conn.Conn() }
