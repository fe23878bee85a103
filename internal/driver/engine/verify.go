package engine

import (
	"cmp"
	"context"
	"errors"

	"github.com/heliosdb/helios/internal/driver/fresh"
	"github.com/heliosdb/helios/pool"
)

// This file passes the evidence of a replica to package fresh. run.firstEvent and sharing.try release no row unless the result is fresh.

// errBehind means that a replica has not replayed enough, so that its answer cannot be used.
var errBehind = errors.New("replica is behind")

// verify reports whether the rows of the read may be returned. A global read may first have to find out what it needs.
func (r *run) verify(ctx context.Context, e fresh.Evidence) bool {
	p := &r.place
	if !p.verify(e) && r.q.level.Kind == LevelGlobal {
		p.need = r.q.global.settle(ctx, &r.dc.cluster.chooser, &r.q, e)
		p.minLSN = cmp.Or(p.need.LSN(), p.minLSN)
		p.verify(e)
	}
	return p.result.Fresh()
}

// proved is verify for the proof in call. Other reads avoid a replica that is behind.
func (r *run) proved(ctx context.Context, call *pool.Call) bool {
	e := r.place.node.Proof(r.conn, call)
	switch {
	case r.verify(ctx, e):
		r.place.node.Proved(e.ReplayLSN, 0)
	case e.Proof.Counts():
		r.place.node.Proved(e.ReplayLSN, r.place.minLSN)
	}
	return r.place.result.Fresh()
}

// provedEarly is proved for the round trip that prepares the statement. The execution needs no further proof, unless a pooler may pass it
// to another server.
func (r *run) provedEarly(ctx context.Context, call *pool.Call, f *frame) bool {
	if !r.proved(ctx, call) {
		return false
	}
	if r.conn.Pooled() {
		r.place.result = fresh.Result{}
	}
	f.Check = r.place.mustProve()
	return true
}
