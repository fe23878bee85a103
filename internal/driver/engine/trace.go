package engine

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/router"
)

// An Execution converts to helios.Execution, which describes the fields.
type Execution struct {
	SQL          string
	Args         int
	Begun        time.Time
	Took, Waited time.Duration
	Node, Host   string
	Port         uint16
	Database     string
	Reason       string
	Attempts     int
	Err          error
	Schema       string
	Batch        interface {
		Len() int
		Statement(i int) (sql string, args int)
	}
	Role                         string
	PrimaryReason, Cause, Remedy string
}

// Len returns the number of statements, for Execution.Batch.
func (b *batch) Len() int { return len(b.texts) }

// Statement returns a text and the number of its arguments, for Execution.Batch.
func (b *batch) Statement(i int) (sql string, args int) { return b.texts[i], len(b.args[i]) }

// A trace collects the facts for an Execution, and reports to the tracer for pgx.
type trace struct {
	nodes  *nodes.Set
	log    *slog.Logger                     // logs the statement at level DEBUG
	report func(context.Context, Execution) // nil without WithTracer
	Execution

	pgx   pgx.QueryTracer // nil without WithPgxTracer
	ctx   context.Context //nolint:containedctx // the context that the tracer for pgx has returned; nil before
	conn  *pgx.Conn       // the connection used last
	tag   string          // the command tag
	batch pgx.BatchTracer // the tracer for pgx; nil unless the statement is a batch
}

// newTrace returns the trace of a statement that begins now; nil if there is no tracer and the logger
// ignores the level DEBUG.
func (c *Cluster) newTrace(sql string, args int) *trace {
	if !c.mayTrace {
		return nil
	}
	return c.beginTrace(sql, args)
}

// beginTrace is newTrace for a cluster with a tracer or a logger.
func (c *Cluster) beginTrace(sql string, args int) *trace {
	if c.config.Tracer == nil && c.config.PgxTracer == nil && !c.config.Log.Enabled(context.Background(), slog.LevelDebug) {
		return nil
	}
	return &trace{
		nodes: c.nodes, log: c.config.Log, report: c.config.Tracer, pgx: c.config.PgxTracer,
		Execution: Execution{SQL: sql, Args: args, Database: c.database, Schema: c.schema, Begun: time.Now()},
	}
}

// hasPgxTracer reports whether there is a tracer for pgx. t may be nil.
func (t *trace) hasPgxTracer() bool { return t != nil && t.pgx != nil }

// start tells the tracer for pgx that the statement has got a connection.
func (t *trace) start(ctx context.Context, conn *pgx.Conn, q *query) {
	if t.pgx == nil {
		return
	}
	t.conn = conn
	switch {
	case t.ctx != nil: // the statement is repeated
	case q.batch == nil:
		t.ctx = t.pgx.TraceQueryStart(ctx, t.conn, pgx.TraceQueryStartData{SQL: t.SQL, Args: slices.Clone(q.args)})
	default:
		t.batch, _ = t.pgx.(pgx.BatchTracer)
		if t.batch != nil {
			t.ctx = t.batch.TraceBatchStart(ctx, t.conn, pgx.TraceBatchStartData{Batch: q.batch.source})
		}
	}
}

// batchQuery reports the current result of b to the tracer for pgx. t may be nil.
func (t *trace) batchQuery(b *RawBatch, tag pgconn.CommandTag, err error) {
	if t == nil || t.batch == nil {
		return
	}
	data := pgx.TraceBatchQueryData{CommandTag: tag, Err: err, ReadStartTime: b.begun}
	if all := b.cursor.run.q.batch; b.at < len(all.texts) {
		data.SQL, data.Args = all.texts[b.at], all.args[b.at]
	}
	t.batch.TraceBatchQuery(t.ctx, t.conn, data)
}

// sent notes that the statement is sent to p. t may be nil.
func (t *trace) sent(p *place) {
	if t != nil {
		t.addAttempt(p)
	}
}

// addAttempt is sent() for a trace that is not nil.
func (t *trace) addAttempt(p *place) {
	t.Waited, t.Node, t.Reason = time.Since(t.Begun), p.node.Name(), p.reason
	t.Host, t.Port = p.node.Endpoint()
	t.Attempts++
	if v := nodes.In(t.nodes.View(), t.Node); v != nil {
		t.Role = v.Role.String()
	}
}

// completed notes the command tag of the statement. t may be nil.
func (t *trace) completed(tag string) {
	if t != nil {
		t.tag = tag
	}
}

// end reports the statement with its result. t may be nil.
func (t *trace) end(ctx context.Context, err error) {
	if t != nil {
		t.reportEnd(ctx, err)
	}
}

// reportEnd is end() for a trace that is not nil.
func (t *trace) reportEnd(ctx context.Context, err error) {
	t.Took, t.Err = time.Since(t.Begun), err
	t.write(ctx)
	if t.report != nil {
		t.report(ctx, t.Execution)
	}
	switch {
	case t.batch != nil:
		t.batch.TraceBatchEnd(t.ctx, t.conn, pgx.TraceBatchEndData{Err: err})
	case t.ctx != nil:
		if err != nil {
			t.tag = ""
		}
		t.pgx.TraceQueryEnd(t.ctx, t.conn, pgx.TraceQueryEndData{CommandTag: pgconn.NewCommandTag(t.tag), Err: err})
	}
}

// write logs the statement without its arguments.
func (t *trace) write(ctx context.Context) {
	if !t.log.Enabled(ctx, slog.LevelDebug) {
		return
	}
	facts := []slog.Attr{
		slog.String("node", t.Node), slog.String("reason", t.Reason), slog.String("sql", router.WithoutPassword(t.SQL)), slog.Duration("took", t.Took),
	}
	if t.PrimaryReason != "" {
		facts = append(facts, slog.String("primary_reason", t.PrimaryReason), slog.String("cause", t.Cause), slog.String("remedy", t.Remedy))
	}
	if t.Attempts > 1 {
		facts = append(facts, slog.Int("attempts", t.Attempts), slog.Duration("waited", t.Waited))
	}
	if t.Err != nil {
		facts = append(facts, slog.Any("error", t.Err))
	}
	t.log.LogAttrs(ctx, slog.LevelDebug, "statement", facts...)
}
