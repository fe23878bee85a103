package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/internal/driver/ledger"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/tracker"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/wal"
)

// This file has the choice of a node for reads with consistency=global. See "Global reads" in docs/internals/design.md.

var (
	// errMustAsk means that the primary must tell its position before a replica can be chosen.
	errMustAsk = errors.New("the position of the primary is needed")
	// errUnanswered means that the primary has not told its position.
	errUnanswered = fault.Unsent("", fmt.Errorf("%w has told its position, which consistency=global needs", fault.ErrNoPrimary))
)

// An inquiry finds the position that one global read must see. The zero value has not asked yet.
type inquiry struct {
	ticket   ledger.PendingPosition // zero unless the query is under way
	begun    int64                  // nodes.Set.Elapsed before the query
	timeline wal.Timeline           // on which the replica was chosen
	own      wal.LSN                // what the session must see
	tables   *tracker.Positions     // nil if the read needs all commits
	decoded  wal.LSN                // by that tracker, before the query
	doubtful bool                   // whether the read is sent to a replica that is not known to have enough
	first    bool                   // whether the caller needs the answer before the choice of a node
	waited   time.Duration          // for the answer and the tracker
}

// decideGlobal is for a global read whose position is not known yet. It chooses a replica if that will probably have
// enough. The query is then asked beside the read. It returns errMustAsk if the read can afford to ask first. Otherwise it
// returns the reason for the primary, which needs no query.
func (c *chooser) decideGlobal(r *nodes.Routes, q *query, t *tries, p *place) (err error) {
	if c.config.ReplicasOnly {
		return fault.Unsent("", fmt.Errorf("consistency=global must ask the primary, which target_session_attrs=%s excludes", c.config.Target))
	}
	located := t.located || (!q.hasSession() && ledger.CoveredByPosition(q.session))
	p.minLSN, err = c.ledger.Required(r, ledger.Reader{Stmt: q.stmt, Session: q.session, OwnSession: q.hasSession(), Located: located})
	switch {
	case err != nil:
		return err
	case len(r.Replicas) == 0:
		return errNoneSuitable
	case c.nodes.Proof() == front.NoProof:
		return errNoBound
	case len(r.Current) == 0:
		return errOffTimeline
	case r.Primary == nil || t.unanswered:
		return errUnanswered
	}
	in := &t.inquiry
	guess := c.prepareInquiry(r, q, in, p.minLSN)
	likely := in.tables != nil && r.HasReached(guess)
	asksFirst := in.first || q.readOnlyTx || !c.config.fallsBack() || c.costs.isExpensive(q.stmt)
	if !asksFirst && t.behind == 0 && (likely || (!c.hasQueue(r) && c.costs.worthTrying(in.begun))) {
		need := nodes.Need{OnTimeline: true, MinLSN: guess, Prove: true, Reached: likely, FallsBack: true, Tried: t.tried}
		if n := c.nodes.Pick(r, &need, q.seed); n != nil {
			in.doubtful = !likely
			*p = place{node: n, replica: true, mustProve: true, minLSN: max(guess, 1), beside: true, reason: p.reason}
			c.ask(in)
			return nil
		}
	}
	outlook := c.waiters.Outlook(r, q.catchUp)
	if !likely && c.config.fallsBack() && (outlook == nodes.FarBehind || (!asksFirst && !c.waitPays(r, q))) {
		t.doneWaiting = true // and p.minLSN must not become the position to wait for
		return errAllBehind
	}
	// A poll serves all waiting reads. Each failed proof would waste a read, or a whole group of them.
	t.onlyReached = outlook == nodes.InTime && q.catchUp > 0
	return errMustAsk
}

// waitPays reports whether a global read should wait for a replica, instead of using the primary at once.
func (c *chooser) waitPays(r *nodes.Routes, q *query) bool {
	if q.options.CatchUp != nil || !c.config.CatchUpByDefault || q.readOnlyTx || !c.config.fallsBack() {
		return true
	}
	return c.hasQueue(r) || c.costs.isExpensive(q.stmt)
}

// hasQueue reports whether the primary has a queue, or would have one with all global reads. Throughput then counts more than
// a round trip: reads that share a query also share their way to the replica, and none is wasted.
func (c *chooser) hasQueue(r *nodes.Routes) bool {
	crowd := c.config.crowd()
	return int(c.costs.reads.Load()) > crowd || (r.Primary != nil && r.Primary.Running() >= crowd)
}

// prepareInquiry fills in, unless its query is under way. It returns a guess of the position that the read needs.
func (c *chooser) prepareInquiry(r *nodes.Routes, q *query, in *inquiry, own wal.LSN) (guess wal.LSN) {
	if in.ticket == (ledger.PendingPosition{}) {
		in.begun, in.timeline, in.tables = c.nodes.Elapsed(), r.View.Timeline, nil
		if !q.readOnlyTx && c.nodes.Proof() == front.ByWAL { // later statements of a transaction may read any table
			in.tables = c.trackers.Positions(r.View.SystemID, r.View.Timeline)
		}
		if in.tables != nil {
			in.decoded = in.tables.Decoded()
		}
	}
	in.own = own
	if in.tables != nil {
		if last, known := c.catalog.LastCommit(q.stmt, in.tables, in.begun); known {
			return last
		}
		in.tables = nil
	}
	return max(own, c.ledger.LastPosition(r.View.Timeline))
}

// ask begins the query of in, unless it is under way.
func (c *chooser) ask(in *inquiry) {
	if in.ticket == (ledger.PendingPosition{}) {
		in.ticket = c.ledger.RequestPosition()
	}
}

// smallestBatch is the number of reads with one query from which they also share their round trip to the
// replica. The answer wakes them together, so none of them waits for the others.
const smallestBatch = 4

// trackerTimeout is how long a read waits for the tracker after the answer of the primary.
const trackerTimeout = 5 * time.Millisecond

// finishInquiry fixes the position that a global read must see, in t.sees. A replica has replayed had.
//
// A session needs no more than other reads, unless it has seen something after the answer: the rows of the read are those
// at that position.
func (c *chooser) finishInquiry(ctx context.Context, q *query, t *tries, had wal.LSN) {
	in, begun := &t.inquiry, c.nodes.Elapsed()
	c.ask(in)
	end, callers := c.ledger.AwaitPosition(ctx, in.ticket)
	in.ticket = ledger.PendingPosition{}
	t.unanswered, t.inBatch = callers == 0, callers >= smallestBatch
	if callers == 0 || end.Timeline != in.timeline {
		return
	}
	t.sees = wal.Position{Timeline: end.Timeline, LSN: max(end.LSN, in.own)}
	switch {
	case in.tables == nil, had >= t.sees.LSN, in.own > end.LSN:
	case in.decoded > end.LSN:
		in.tables.Distrust()
	case in.tables.Await(ctx, end.LSN, trackerTimeout):
		if last, known := c.catalog.LastCommit(q.stmt, in.tables, in.begun); known {
			t.sees.LSN = min(last, end.LSN)
		}
	}
	in.waited += time.Duration(c.nodes.Elapsed() - begun)
}

// confirmBeside is for a read that was sent beside its query, to a replica that had replayed had. It makes p.minLSN the
// position that the read needs, and returns false if that is not known.
func (c *chooser) confirmBeside(ctx context.Context, q *query, t *tries, p *place, had wal.LSN) bool {
	doubtful := t.inquiry.doubtful
	if had >= p.minLSN || c.waitPays(c.nodes.Routes(), q) {
		c.finishInquiry(ctx, q, t, had)
	} else {
		t.sees = wal.Position{} // even the guess was too much, so the primary need not wait for the answer
	}
	r := c.nodes.Routes()
	lsn, known := t.awaited(r)
	if known {
		p.minLSN, p.beside = lsn, false
	}
	enough := known && had >= lsn
	if doubtful {
		c.costs.tried(enough)
	}
	if !enough {
		t.onlyReached, t.doneWaiting = true, !c.waitPays(r, q)
	}
	return known
}

// sendGlobal is send for a global read.
func (r *run) sendGlobal(ctx context.Context, t *tries, f *frame) (pool.Event, error) {
	c := r.dc.cluster
	r.globalAt = c.nodes.Elapsed()
	if !r.place.beside {
		return r.send(ctx, f)
	}
	own := *t // so that t itself does not escape to the heap in all other statements
	own.inquiry.waited = 0
	r.confirm = func(had wal.LSN) bool { return c.chooser.confirmBeside(ctx, &r.q, &own, &r.place, had) }
	event, err := r.send(ctx, f)
	*t, r.confirm = own, nil
	r.globalAt += int64(own.inquiry.waited)
	return event, err
}
