package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/internal/driver/ledger"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/wal"
)

// This file has the choice of a node for reads with consistency=global. See "Global reads" in docs/internals/design.md.

var (
	// errMustAsk means that the primary must tell its position before a replica can be chosen.
	errMustAsk = errors.New("the position of the primary is needed")
	// errUnanswered means that the primary has not told its position.
	errUnanswered = fault.Unsent("", fmt.Errorf("%w has told its position, which consistency=global needs", fault.ErrNoPrimary))
)

// decideGlobal is for a global read whose position is not known yet. It returns errMustAsk if a replica may answer,
// and stores in p what the session must see. Otherwise it returns the reason for the primary, which then needs
// no question.
func (c *chooser) decideGlobal(r *nodes.Routes, q *query, t *tries, p *place) (err error) {
	if c.config.ReplicasOnly {
		return fault.Unsent("", fmt.Errorf("consistency=global must ask the primary, which target_session_attrs=%s excludes", c.config.Target))
	}
	located := t.located || (!q.hasSession() && ledger.CoveredByAllCommits(q.session))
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
	outlook := c.waiters.Outlook(r, q.catchUp)
	if outlook == nodes.FarBehind && c.config.fallsBack() {
		t.impatient = true // and p.minLSN must not become the position to wait for
		return errAllBehind
	}
	// A poll serves all waiting reads. Each failed proof would waste a read, or a whole group of them.
	t.onlyReached = outlook == nodes.InTime && q.catchUp > 0
	return errMustAsk
}

// smallestCompany is the number of reads with one question from which they also share their round trip to the
// replica. The answer wakes them together, so none of them waits for the others.
const smallestCompany = 4

// askPrimary fixes the position that a global read must see. own is the one that its session needs in r.
func (c *chooser) askPrimary(ctx context.Context, r *nodes.Routes, t *tries, own wal.LSN) {
	end, callers := c.ledger.AllCommits(ctx)
	t.unanswered, t.inCompany = callers == 0, callers >= smallestCompany
	if callers > 0 && end.Timeline == r.View.Timeline {
		t.sees = wal.Position{Timeline: end.Timeline, LSN: max(end.LSN, own)}
	}
}
