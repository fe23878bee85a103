package engine

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/router"
)

// This file has what a statement may do to the session of its server, besides its result.

// refusedByPooler returns an error if the statement needs a session of the server. Its connection leads to a pooler in
// transaction mode.
func (r *run) refusedByPooler() error {
	q, pooler := &r.q, r.conn.Path().Pooler
	inTx := r.conn.TxStatus() != 'I'
	if q.batch == nil {
		return refuseIfLasting(pooler, q.stmt, q.args, inTx)
	}
	for i, sql := range q.batch.texts {
		if err := refuseIfLasting(pooler, r.dc.cluster.catalog.Classify(sql, false), q.batch.args[i], inTx || i > 0); err != nil {
			return err
		}
	}
	return nil
}

func refuseIfLasting(pooler front.Pooler, stmt *router.Statement, args []any, inTx bool) error {
	if stmt.Is(router.NeedsSession) && stmt.NeedsSessionWith(args, inTx) {
		return pooler.Refuse(stmt.Reason)
	}
	return nil
}

// checkPooler returns a context that has ended if a pooler is in the way of one of the statements that pgx executes.
func checkPooler(ctx context.Context, conn *pgx.Conn, all ...*pgx.QueuedQuery) context.Context {
	p := front.PoolerOf(conn)
	if !p.Shares {
		return ctx
	}
	for i, item := range all {
		stmt, q := router.Classify(item.SQL), query{}
		if !stmt.Is(router.NeedsSession) {
			continue
		}
		if executedText(conn, item.SQL, item.Arguments) == item.SQL { // else a rewriter of the application would run twice
			q.args = item.Arguments
			if sql, err := q.takePgxOptions(ctx, item.SQL); err == nil {
				stmt = router.Classify(sql)
			}
		}
		if stmt.NeedsSessionWith(q.args, i > 0 || conn.PgConn().TxStatus() != 'I') {
			return p.Stop(ctx, stmt.Reason)
		}
	}
	return ctx
}

// runsUnknownCode reports whether the statement executes code of which the catalog does not know all effects.
func (q *query) runsUnknownCode() bool {
	return q.stmt.Is(router.Opaque) && q.stmt.Footprint.Writes.Generation == 0
}

// maySetInCode reports whether code that the text does not show may change a setting.
func (q *query) maySetInCode() bool { return q.hidesSet || q.runsUnknownCode() }
