package engine

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/driver/front"
)

// A pgxTracer tells the observer of a connection what pgx executes, and notes the names of prepared statements. It
// stops what cannot work behind a pooler. It passes all calls on to the application's tracer. Package multitracer of pgx would link pgxpool into every program.
type pgxTracer struct {
	next pgx.QueryTracer // may be nil
}

// traced returns a pgxTracer that calls next, which may be nil.
func traced(next pgx.QueryTracer) pgx.QueryTracer {
	if _, already := next.(pgxTracer); already {
		return next
	}
	return pgxTracer{next}
}

// beginCall tells the observer of conn, if there is one, that pgx executes texts.
func beginCall(ctx context.Context, conn *pgx.Conn, texts ...string) {
	if w := ObserverOf(conn); w != nil {
		w.begin(ctx, texts...)
	}
}

// executedText returns the text that pgx will execute for sql, which may be the name of a prepared statement. pgx calls
// its tracer before it looks the name up, and before a QueryRewriter (Conn.Exec in conn.go).
func executedText(conn *pgx.Conn, sql string, args []any) string {
	rewrites := func(arg any) bool {
		switch arg.(type) {
		case pgx.NamedArgs, pgx.StrictNamedArgs: // they only replace placeholders
			return false
		default:
			_, ok := arg.(pgx.QueryRewriter)
			return ok
		}
	}
	if slices.ContainsFunc(args, rewrites) {
		return unknownText
	}
	names, _ := conn.PgConn().CustomData()[namesKey].(map[string]string)
	return cmp.Or(names[sql], sql)
}

// unknownText stands for a statement that may do anything.
const unknownText = "CALL unknown()"

// endCall is the counterpart of beginCall.
func endCall(conn *pgx.Conn) {
	if w := ObserverOf(conn); w != nil {
		w.end()
	}
}

// TraceQueryStart implements pgx.QueryTracer.
func (t pgxTracer) TraceQueryStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	beginCall(ctx, conn, executedText(conn, data.SQL, data.Args))
	if t.next != nil {
		ctx = t.next.TraceQueryStart(ctx, conn, data)
	}
	return checkPooler(ctx, conn, &pgx.QueuedQuery{SQL: data.SQL, Arguments: data.Args})
}

// TraceQueryEnd implements pgx.QueryTracer.
func (t pgxTracer) TraceQueryEnd(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryEndData) {
	endCall(conn)
	if t.next != nil {
		t.next.TraceQueryEnd(ctx, conn, data)
	}
}

// TraceBatchStart implements pgx.BatchTracer.
func (t pgxTracer) TraceBatchStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	executed := make([]string, data.Batch.Len())
	for i, q := range data.Batch.QueuedQueries {
		executed[i] = executedText(conn, q.SQL, q.Arguments)
	}
	beginCall(ctx, conn, executed...)
	if next, ok := t.next.(pgx.BatchTracer); ok {
		ctx = next.TraceBatchStart(ctx, conn, data)
	}
	return checkPooler(ctx, conn, data.Batch.QueuedQueries...)
}

// TraceBatchQuery implements pgx.BatchTracer.
func (t pgxTracer) TraceBatchQuery(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchQueryData) {
	if next, ok := t.next.(pgx.BatchTracer); ok {
		next.TraceBatchQuery(ctx, conn, data)
	}
}

// TraceBatchEnd implements pgx.BatchTracer.
func (t pgxTracer) TraceBatchEnd(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchEndData) {
	endCall(conn)
	if next, ok := t.next.(pgx.BatchTracer); ok {
		next.TraceBatchEnd(ctx, conn, data)
	}
}

// TraceCopyFromStart implements pgx.CopyFromTracer.
func (t pgxTracer) TraceCopyFromStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceCopyFromStartData) context.Context {
	beginCall(ctx, conn)
	if next, ok := t.next.(pgx.CopyFromTracer); ok {
		return next.TraceCopyFromStart(ctx, conn, data)
	}
	return ctx
}

// TraceCopyFromEnd implements pgx.CopyFromTracer.
func (t pgxTracer) TraceCopyFromEnd(ctx context.Context, conn *pgx.Conn, data pgx.TraceCopyFromEndData) {
	endCall(conn)
	if next, ok := t.next.(pgx.CopyFromTracer); ok {
		next.TraceCopyFromEnd(ctx, conn, data)
	}
}

// prepareKey is the key of the pgx.TracePrepareStartData in the context of a Prepare.
type prepareKey struct{}

// TracePrepareStart implements pgx.PrepareTracer.
func (t pgxTracer) TracePrepareStart(ctx context.Context, conn *pgx.Conn, data pgx.TracePrepareStartData) context.Context {
	// pgx also prepares statements for its cache, and drops them without telling its tracer (StatementName in internal/stmtcache).
	if data.Name != "" && data.Name != data.SQL && !strings.HasPrefix(data.Name, "stmtcache_") {
		ctx = context.WithValue(ctx, prepareKey{}, data)
	}
	if next, ok := t.next.(pgx.PrepareTracer); ok {
		ctx = next.TracePrepareStart(ctx, conn, data)
	}
	if p := front.PoolerOf(conn); p.Unnamed && data.Name != "" {
		return p.Stop(ctx, "Prepare with a name")
	}
	return ctx
}

// TracePrepareEnd implements pgx.PrepareTracer.
func (t pgxTracer) TracePrepareEnd(ctx context.Context, conn *pgx.Conn, data pgx.TracePrepareEndData) {
	if start, ok := ctx.Value(prepareKey{}).(pgx.TracePrepareStartData); ok && data.Err == nil {
		if names, ok := conn.PgConn().CustomData()[namesKey].(map[string]string); ok {
			names[start.Name] = start.SQL
		}
	}
	if next, ok := t.next.(pgx.PrepareTracer); ok {
		next.TracePrepareEnd(ctx, conn, data)
	}
}

// TraceConnectStart implements pgx.ConnectTracer.
func (t pgxTracer) TraceConnectStart(ctx context.Context, data pgx.TraceConnectStartData) context.Context {
	if next, ok := t.next.(pgx.ConnectTracer); ok {
		return next.TraceConnectStart(ctx, data)
	}
	return ctx
}

// TraceConnectEnd implements pgx.ConnectTracer.
func (t pgxTracer) TraceConnectEnd(ctx context.Context, data pgx.TraceConnectEndData) {
	if next, ok := t.next.(pgx.ConnectTracer); ok {
		next.TraceConnectEnd(ctx, data)
	}
}
