package heliospgx

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/engine"
)

// SendBatch sends all statements of b in one flush and one transaction. It uses a replica if all of
// them only read. The caller must close the results.
//
// If the connection breaks before the first result, reads run on another node, and writes are sent
// again if they certainly had no effect. Otherwise Close returns the error for the whole batch:
// either nothing of it is committed, or the error is [helios.ErrOutcomeUnknown]. As in pgx, an error
// of a function for a result, see [pgx.QueuedQuery], does not undo the batch.
func (p *Pool) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	dc, err := p.take(ctx)
	if err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	defer p.giveBackUnlessNil(&dc)
	r, err := sendBatch(ctx, dc, b)
	if err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	r.pool, r.conn, dc = p, dc, nil
	return r
}

// SendBatch is like [Pool.SendBatch].
func (c *Conn) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	if err := c.ready(); err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	r, err := sendBatch(ctx, c.dc, b)
	if err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	c.last = r
	return r
}

var (
	errBatchTx     = errors.New("helios: Batch.BeginTx is not supported: call BeginTx and SendBatch of the transaction, which take no more round trips")
	errBatchClosed = errors.New("batch already closed")
	errNoResult    = errors.New("no more results in batch")
)

// sendBatch executes b on dc.
func sendBatch(ctx context.Context, dc *engine.Conn, b *pgx.Batch) (*batchResults, error) {
	if pgx.FailedBatchResults(b, errBatchTx).Tx() != nil {
		return nil, errBatchTx
	}
	r := &batchResults{queries: b.QueuedQueries}
	if len(b.QueuedQueries) == 0 {
		return r, ctx.Err()
	}
	var err error
	r.raw, err = dc.SendBatch(ctx, b)
	return r, err
}

// batchResults implements pgx.BatchResults.
type batchResults struct {
	raw     *engine.RawBatch   // nil if the batch is empty
	queries []*pgx.QueuedQuery // statements whose result was not requested yet
	last    *rows              // rows of the last Query; nil if there was none
	pool    *Pool              // gets conn back after Close; nil if another object holds the connection
	conn    *engine.Conn
	err     error // the first error
	closed  bool
}

// next begins the next result.
func (r *batchResults) next() error {
	if r.last != nil {
		r.last.Close()
		r.fail(r.last.Err())
		r.last = nil
	}
	switch {
	case r.err != nil:
		return r.err
	case r.closed:
		return errBatchClosed
	case len(r.queries) == 0:
		return errNoResult
	}
	r.queries = r.queries[1:]
	return nil
}

// fail keeps the first error.
func (r *batchResults) fail(err error) {
	if r.err == nil {
		r.err = err
	}
}

// Exec implements pgx.BatchResults.
func (r *batchResults) Exec() (pgconn.CommandTag, error) {
	if err := r.next(); err != nil {
		return pgconn.CommandTag{}, err
	}
	tag, err := r.raw.EndResult()
	r.fail(err)
	return tag, err
}

// Query implements pgx.BatchResults.
func (r *batchResults) Query() (pgx.Rows, error) {
	if err := r.next(); err != nil {
		return failedRows(err), err
	}
	r.last = &rows{raw: &batchResult{r.raw, r.raw.Fields()}}
	return r.last, nil
}

// QueryRow implements pgx.BatchResults.
func (r *batchResults) QueryRow() pgx.Row {
	rows, _ := r.Query()
	return row{rows}
}

// Close implements pgx.BatchResults. It calls the functions of the remaining statements.
func (r *batchResults) Close() error {
	if r.closed {
		return r.err
	}
	for r.err == nil && len(r.queries) > 0 {
		if f := r.queries[0].Fn; f != nil {
			r.fail(f(r))
		} else {
			r.Exec() //nolint:errcheck // the error is in r.err
		}
	}
	r.closed = true
	if r.raw != nil {
		r.fail(r.raw.Close())
	}
	if r.pool != nil {
		r.pool.giveBack(r.conn)
	}
	r.pool, r.conn = nil, nil
	return r.err
}

// isClosed implements openResult.
func (r *batchResults) isClosed() bool { return r.closed }

// finish implements openResult. It does not call the functions of the remaining statements.
func (r *batchResults) finish() {
	r.queries = nil
	r.Close() //nolint:errcheck // the transaction that follows returns an error of its own
}

// Tx implements pgx.BatchResults.
func (*batchResults) Tx() pgx.Tx { return nil }

// batchResult is the result of one statement.
type batchResult struct {
	*engine.RawBatch
	fields []pgconn.FieldDescription
}

// Fields describes the columns.
func (r *batchResult) Fields() []pgconn.FieldDescription { return r.fields }

// Close reads the remaining rows.
func (r *batchResult) Close() (pgconn.CommandTag, error) { return r.EndResult() }
