package engine

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
)

// This file keeps lastval and currval from returning the value of another caller. They read what the last
// nextval has left in the session of the server, and a write does not keep its physical connection.

// lastWrites says where the writes of a Conn may have left values of sequences.
type lastWrites struct {
	conn   *pool.Conn // of the last write; another caller may have it now
	recent bool       // whether there was a write since the application has taken the Conn
	mixed  bool       // whether those writes used several connections, or another Conn wrote between them
}

// note records a write of the Conn with the given number.
func (w *lastWrites) note(conn *pool.Conn, number uint64) {
	w.mixed = w.recent && (w.mixed || !w.areOn(conn, number))
	w.conn, w.recent, conn.Writer = conn, true, number
}

// areOn reports whether the last write on conn is the last write of the Conn with the given number.
func (w *lastWrites) areOn(conn *pool.Conn, number uint64) bool {
	return w.conn == conn && conn.Writer == number
}

// isolateSequences is called before a statement with lastval or currval. Unless the values in the session are
// those of this Conn, it discards them, and returns true. The statement then fails, unless it calls nextval itself.
//
// From then on, all writes of the cluster keep their connection until their Conn is released.
func (r *run) isolateSequences(ctx context.Context, f *frame) (discarded bool, err error) {
	dc := r.dc
	if r.conn.Pooled() && r.conn.TxStatus() == 'I' { // another round trip would reach another session
		f.NoLastValue = true
		return true, nil
	}
	own := dc.writes.areOn(r.conn, dc.number)
	if (own && dc.held == r.conn) || r.conn.TxStatus() == 'E' {
		return false, nil
	}
	dc.cluster.readsSequences.Store(true)
	if own && !dc.writes.mixed {
		return false, nil
	}
	call := r.place.node.NewCall(r.conn)
	call.Text, call.CommitsNothing = "DISCARD SEQUENCES", true
	return true, nodes.Exchange(ctx, r.conn)
}

// explainLostSequence adds the remedy to the error of a statement whose values were discarded.
func explainLostSequence(err error) {
	if refused, ok := err.(*pgconn.PgError); ok && refused.Code == fault.CodeNotPrerequisite { //nolint:errorlint // the server's answer is not wrapped
		refused.Hint = "helios: the last write ran on another physical connection. Use RETURNING, or run both statements in a transaction."
	}
}

// keepsForSequences reports whether the Conn keeps the connection of a write for a later lastval or currval.
func (r *run) keepsForSequences() bool {
	return r.dc.cluster.readsSequences.Load() && r.q.writes() && !r.q.stmt.Is(router.TouchesState) && !r.conn.Pooled()
}

// needsSequences reports whether the held connection has values that the next caller may read with lastval or currval.
func (dc *Conn) needsSequences() bool {
	if !dc.cluster.readsSequences.Load() || dc.held == nil {
		return false
	}
	return !dc.held.Pooled() && dc.writes.areOn(dc.held, dc.number)
}
