package helios

import (
	"context"
	"log/slog"
	"regexp"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/pool"
)

// An Execution describes how the driver has executed a statement. [WithTracer] reports it.
type Execution struct {
	SQL      string        // as the application has passed it; COMMIT and ROLLBACK for the end of a transaction; the texts of a batch, without most repetitions
	Args     int           // number of arguments; 0 for a batch
	Begun    time.Time     // when the application called the driver
	Took     time.Duration // until the statement had ended, and the application had read or closed its rows
	Waited   time.Duration // part of Took before the last attempt was sent, for example while there was no primary
	Node     string        // name of the node that executed the statement; "" if it was not sent
	Host     string        // host name, IP address or socket directory of that node; "" if it was not sent
	Port     uint16        // port of that node
	Database string        // name of the database
	Reason   string        // why this node was chosen
	Attempts int           // how often the statement was sent
	Err      error         // the result; nil for success
}

// WithTracer calls f after each statement, in the goroutine of the application. ctx is the context of
// the statement. For COMMIT and ROLLBACK, ctx is the context of BeginTx. f must not use the
// connection. BEGIN is not reported, because it is sent together with the first statement. If
// WithTracer is given several times, all functions are called.
func WithTracer(f func(ctx context.Context, e Execution)) ClusterOption {
	return func(s *extras) {
		before := s.tracer
		if before == nil {
			s.tracer = f
			return
		}
		s.tracer = func(ctx context.Context, e Execution) {
			before(ctx, e)
			f(ctx, e)
		}
	}
}

// WithPgxTracer calls a tracer for pgx, such as that of otelpgx. Statements are reported to it when
// a connection is ready for them, as with a pgxpool.Pool. If the tracer also implements
// pgx.BatchTracer, pgx.CopyFromTracer, pgx.PrepareTracer or pgx.ConnectTracer, it gets these calls
// of pgx. The tracer must not use the connections that it gets, except for their configuration and
// process ID.
func WithPgxTracer(t pgx.QueryTracer) ClusterOption {
	return func(s *extras) { s.pgxTracer = t }
}

// A trace collects the facts for an Execution, and reports to the tracer for pgx.
type trace struct {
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
	if c.extras.tracer == nil && c.extras.pgxTracer == nil && !c.log.Enabled(context.Background(), slog.LevelDebug) {
		return nil
	}
	return &trace{log: c.log, report: c.extras.tracer, pgx: c.extras.pgxTracer, Execution: Execution{SQL: sql, Args: args, Database: c.database, Begun: time.Now()}}
}

// connected notes that the statement has got a connection.
func (t *trace) connected(ctx context.Context, conn *pool.Conn, q *query) {
	if t.pgx == nil {
		return
	}
	t.conn = conn.Peek()
	switch {
	case t.ctx != nil: // the statement is repeated
	case q.batch == nil:
		t.ctx = t.pgx.TraceQueryStart(ctx, t.conn, pgx.TraceQueryStartData{SQL: t.SQL, Args: slices.Clone(q.args)})
	default:
		if t.batch, _ = t.pgx.(pgx.BatchTracer); t.batch != nil {
			t.ctx = t.batch.TraceBatchStart(ctx, t.conn, pgx.TraceBatchStartData{Batch: q.batch.source})
		}
	}
}

// batchQuery reports the current result of b to the tracer for pgx. t may be nil.
func (t *trace) batchQuery(b *rawBatch, tag pgconn.CommandTag, err error) {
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
	t.Waited, t.Node, t.Reason = time.Since(t.Begun), p.node.name, p.reason
	t.Host, t.Port = p.node.config.Host, p.node.config.Port
	t.Attempts++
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
		slog.String("node", t.Node), slog.String("reason", t.Reason), slog.String("sql", withoutPassword(t.SQL)), slog.Duration("took", t.Took),
	}
	if t.Attempts > 1 {
		facts = append(facts, slog.Int("attempts", t.Attempts), slog.Duration("waited", t.Waited))
	}
	if t.Err != nil {
		facts = append(facts, slog.Any("error", t.Err))
	}
	t.log.LogAttrs(ctx, slog.LevelDebug, "statement", facts...)
}

// newPassword finds the password in CREATE ROLE, ALTER ROLE and the like. Comments may stand before it,
// and it may be quoted with dollar signs.
var newPassword = regexp.MustCompile(`(?is)\bpassword(\s|/\*.*?\*/|--[^\n]*\n)*([eu]?&?'|\$).*`)

// withoutPassword returns the text of a statement for the log. The text is cut off before a new
// password.
func withoutPassword(sql string) string { return newPassword.ReplaceAllString(sql, "PASSWORD …") }
