package heliospgx

import (
	"context"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/engine"
)

// A block is a transaction of the server, with everything that its savepoints share.
type block struct {
	conn       *Conn
	tx         engine.Tx // nil after the end
	ownsConn   bool      // whether the end of the transaction releases conn
	savepoints int
	prepared   map[string]string // texts of the statements from Prepare, by name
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
	t.conn.finishLast()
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
	t.conn.finishLast()
	return t.tx.Rollback()
}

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

// text returns the SQL of a statement, which may be the name of a prepared one.
func (b *block) text(sql string) string {
	if text, ok := b.prepared[sql]; ok {
		return text
	}
	return sql
}

// Exec implements pgx.Tx.
func (t *transaction) Exec(ctx context.Context, sql string, arguments ...any) (pgconn.CommandTag, error) {
	if err := t.open(); err != nil {
		return pgconn.CommandTag{}, err
	}
	return t.conn.Exec(ctx, t.text(sql), arguments...)
}

// Query implements pgx.Tx.
func (t *transaction) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if err := t.open(); err != nil {
		return failedRows(err), err
	}
	return t.conn.Query(ctx, t.text(sql), args...)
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
	pg, err := t.conn.lend(ctx)
	if err != nil {
		return 0, err
	}
	return pg.CopyFrom(ctx, tableName, columnNames, rowSrc)
}

// Prepare implements pgx.Tx. Until the end of the transaction, name can be used instead of sql.
func (t *transaction) Prepare(ctx context.Context, name, sql string) (*pgconn.StatementDescription, error) {
	if err := t.open(); err != nil {
		return nil, err
	}
	pg, err := t.conn.lend(ctx)
	if err != nil {
		return nil, err
	}
	described, err := pg.Prepare(ctx, name, sql)
	if err != nil {
		return nil, err
	}
	if t.prepared == nil {
		t.prepared = map[string]string{}
	}
	t.prepared[name] = sql
	return described, nil
}

// LargeObjects implements pgx.Tx. If there is no connection, the methods of the result return
// pgx.ErrTxClosed.
func (t *transaction) LargeObjects() pgx.LargeObjects {
	if pg := t.Conn(); pg != nil {
		// The transaction is already open. With an empty statement instead of BEGIN, pgx returns a
		// pgx.Tx for this transaction.
		tx, err := pg.BeginTx(context.Background(), pgx.TxOptions{BeginQuery: "-- large objects"})
		if err == nil {
			return tx.LargeObjects()
		}
	}
	var none pgx.Batch
	none.BeginTx(pgx.TxOptions{})
	return pgx.FailedBatchResults(&none, pgx.ErrTxClosed).Tx().LargeObjects()
}

// Conn implements pgx.Tx. It returns the connection of the transaction, or nil if there is none. Do
// not use it while rows of the transaction are open, or after its end.
func (t *transaction) Conn() *pgx.Conn {
	if t.open() != nil {
		return nil
	}
	return t.conn.Conn()
}
