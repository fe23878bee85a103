package engine

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
)

// A batch is a pgx.Batch that is executed as one statement: on one node, in one transaction, with
// one outcome.
type batch struct {
	source *pgx.Batch
	texts  []string
	named  []int // indexes of the texts that were given as the name of a prepared statement
	args   [][]any
	bound  []*pool.Bound
}

// newBatch applies the QueryRewriters in the arguments of b, such as pgx.NamedArgs, and replaces names by texts.
func (dc *Conn) newBatch(ctx context.Context, b *pgx.Batch) (*batch, error) {
	all := &batch{source: b}
	for i, item := range b.QueuedQueries {
		q, text := query{args: item.Arguments}, dc.Text(ctx, item.SQL)
		if text != item.SQL {
			all.named = append(all.named, i)
		}
		sql, err := q.takePgxOptions(ctx, text)
		if err != nil {
			return nil, err
		}
		all.texts, all.args = append(all.texts, sql), append(all.args, q.args)
	}
	return all, nil
}

// text returns SQL text that has the same class as the batch. It leaves out repeated statements, but
// contains at least two statements if the batch does.
func (b *batch) text() string {
	if len(b.texts) == 1 {
		return b.texts[0]
	}
	parts := slices.Clone(b.texts[:1])
	seen := map[string]bool{b.texts[0]: true}
	for _, sql := range b.texts[1:] {
		if !seen[sql] || len(parts) == 1 {
			parts = append(parts, sql)
		}
		seen[sql] = true
	}
	return strings.Join(parts, "\n;") // the new line ends a comment
}

// SendBatch sends all statements of b in one flush. They run on one node and, unless they contain BEGIN
// or COMMIT, in one transaction. The caller must close the result before it uses the connection again.
func (dc *Conn) SendBatch(ctx context.Context, b *pgx.Batch) (*RawBatch, error) {
	all, err := dc.newBatch(ctx, b)
	if err != nil {
		return nil, err
	}
	cur := dc.newCursor(ctx)
	cur.run.q.raw, cur.run.q.batch = true, all
	if err = dc.newQuery(ctx, &cur.run.q, all.text(), nil); err == nil && cur.run.q.stmt.Is(router.CopiesWithClient) {
		err = pool.ErrCopy
	}
	event, err := cur.execute(err)
	if err != nil {
		return nil, err
	}
	r := &RawBatch{cursor: cur, types: cur.run.conn.TypeMap(), begun: time.Now()}
	cur.start(event)
	return r, nil
}

// prepareBatch prepares the statements of the batch and encodes their arguments. If a replica must
// prove its position and has not prepared all statements yet, the same round trip asks for the proof.
func (r *run) prepareBatch(ctx context.Context, f *frame) error {
	b := r.q.batch
	all, texts := make([]*pool.Prepared, len(b.texts)), make([]string, 0, len(b.texts))
	for i, sql := range b.texts {
		if _, named := slices.BinarySearch(b.named, i); r.oneShotInBatch(sql, named) {
			all[i] = pool.OneShot(sql)
			continue
		}
		texts = append(texts, sql)
		if r.q.unnamed() {
			r.conn.Forget(sql)
		}
	}
	var check func(*pool.Call) bool
	if f.Check && !r.conn.AllKnown(texts) {
		check = func(call *pool.Call) bool { return r.provedEarly(ctx, call, f) }
	}
	prepared, err := r.conn.PrepareAll(ctx, texts, check)
	switch {
	case errors.Is(err, pool.ErrUnwanted):
		return errBehind
	case err != nil:
		return err
	}
	for i := range all {
		if all[i] != nil {
			continue
		}
		all[i], prepared = prepared[0], prepared[1:]
		if r.q.unnamed() {
			all[i] = all[i].Unnamed()
		}
	}
	r.prepared = all[0]
	return r.encode(func() error { return r.bindBatch(all) })
}

// oneShotInBatch reports whether a statement of the batch is parsed only for its execution. It then sees what the
// earlier ones have done, and its columns come with its answer. Those of FETCH and EXECUTE depend on the session.
func (r *run) oneShotInBatch(sql string, named bool) bool {
	switch {
	case !named && (r.q.mode == pgx.QueryExecModeExec || r.q.mode == pgx.QueryExecModeSimpleProtocol):
		return true
	case r.q.stmt.Class <= router.Write:
		return false
	}
	verb := r.dc.cluster.catalog.Classify(sql, true).Verb
	return verb == "FETCH" || verb == "EXECUTE"
}

func (r *run) bindBatch(all []*pool.Prepared) error {
	b := r.q.batch
	b.bound = b.bound[:0]
	for i, p := range all {
		bound, err := r.conn.Encode(p, b.args[i], r.resultFormats(p))
		if err != nil {
			return err
		}
		b.bound = append(b.bound, bound)
	}
	return nil
}

// A RawBatch has one result for each statement.
type RawBatch struct {
	cursor *cursor // nil after Close
	types  *pgtype.Map
	at     int       // index of the current result
	done   bool      // whether the current result was read to its end
	begun  time.Time // when the first part of the current result was read
	err    error
}

// Next is like [RawRows.Next], for the current result.
func (b *RawBatch) Next() [][]byte {
	if b.done || b.cursor == nil {
		return nil
	}
	if b.cursor.advance() != pool.EventRow {
		b.done = true
		return nil
	}
	return b.cursor.run.conn.Row()
}

// Fields describes the columns of the current result.
func (b *RawBatch) Fields() []pgconn.FieldDescription {
	if b.cursor == nil || b.at >= len(b.cursor.run.q.batch.bound) {
		return nil
	}
	c := b.cursor
	if !b.done {
		c.pending = c.advance() // the description precedes it
	}
	if bound := c.run.q.batch.bound[b.at]; bound.Prepared.Fields != nil {
		return bound.Fields()
	}
	if c.ended {
		return nil
	}
	return c.run.conn.Result().Fields
}

// TypeMap is like [RawRows.TypeMap].
func (b *RawBatch) TypeMap() *pgtype.Map { return b.types }

// EndResult reads the rest of the current result and returns its command tag. The next result becomes
// the current one. After an error, there is no next result.
func (b *RawBatch) EndResult() (pgconn.CommandTag, error) {
	for b.Next() != nil {
	}
	if b.cursor == nil {
		return pgconn.CommandTag{}, b.err
	}
	c := b.cursor
	var tag pgconn.CommandTag
	if c.err == nil && c.ended {
		return tag, errNoMoreResults
	}
	if c.err == nil {
		call := c.run.conn.Result()
		tag, call.Fields = pgconn.NewCommandTag(string(call.Tag)), nil
	}
	c.run.trace.batchQuery(b, tag, c.err)
	b.at, b.done, b.begun = b.at+1, false, time.Now()
	return tag, c.err
}

// errNoMoreResults means that the application asks for more results than it has queued statements.
var errNoMoreResults = errors.New("helios: no more results in batch")

// Close reads the remaining results. It returns the error of the batch, such as a failed commit.
func (b *RawBatch) Close() error {
	if c := b.cursor; c != nil {
		b.err = c.close()
		b.cursor = nil
		c.release()
	}
	return b.err
}
