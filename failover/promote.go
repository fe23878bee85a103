package failover

import (
	"fmt"
	"time"
)

// promoteElected orders the elected node to become the primary. If that fails, it fences the epoch.
func (e *Engine) promoteElected() {
	r, s := &e.election, e.state
	e.probeIfLost(s.Primary)
	if why := e.promotionFailure(); why != "" {
		e.proposeFence(Fence{Reason: why, Detect: e.now.Sub(r.electedAt)})
		return
	}
	if r.promoted != nil {
		ready := Ready{Epoch: s.Epoch, Timeline: r.promoted.Timeline, SwitchLSN: r.promoted.SwitchLSN, Written: e.written().committed}
		ready.Timing.Promote = e.now.Sub(r.electedAt)
		if !r.electProposedAt.IsZero() {
			ready.Timing.Elect = r.electedAt.Sub(r.electProposedAt)
		}
		if _, err := s.Apply(Command{Ready: &ready}); err != nil {
			r.promoted = &Promoted{Epoch: s.Epoch, Err: err.Error()}
			e.promoteElected()
			return
		}
		e.propose(Command{Ready: &ready})
		return
	}
	if e.reached(after(r.promoteAskedAt, s.Settings.PromoteBudget/4)) {
		r.promoteAskedAt = e.now
		until, from := s.toFetch()
		e.out = append(e.out, Promote{
			Node: s.Primary, Epoch: s.Epoch, Until: until, Fetch: from, Ruler: s.Ruler(), Timeline: s.highestTimeline(),
			Marks: e.marksFor(s.Primary), Skipped: s.skipped(), Forced: s.last().Forced, Written: e.atRisk(s.Primary),
		})
	}
}

// promotionFailure returns why the elected node cannot become the primary, or "" if it can.
func (e *Engine) promotionFailure() string {
	r, s := &e.election, e.state
	p := e.peer(s.Primary)
	switch {
	case r.promoted != nil && r.promoted.Err != "":
		return fmt.Sprintf("%s was not promoted: %s", s.Primary, r.promoted.Err)
	case p.dead:
		return s.Primary + " died during its promotion"
	case e.reached(r.electedAt.Add(s.Settings.PromoteBudget)) && r.promoted == nil && !e.replays():
		return fmt.Sprintf("%s was not promoted within %v", s.Primary, s.Settings.PromoteBudget)
	case e.reached(e.electedSilenceDeadline()):
		return s.Primary + " stopped reporting during its promotion"
	}
	return ""
}

// electedSilenceDeadline returns when the promotion is given up if the elected node sends no further report.
func (e *Engine) electedSilenceDeadline() time.Time {
	p := e.peer(e.state.Primary)
	return later(later(e.election.electedAt, p.heardAt).Add(max(e.state.Settings.Lease, time.Second)), p.awayUntil)
}

// replays reports whether the elected node makes progress with its replay. That may take much longer than
// promote_budget, and PostgreSQL cannot take a promotion back. It also holds for a node that has just become a
// primary, because its report may arrive before its answer.
func (e *Engine) replays() bool {
	p := e.peer(e.state.Primary)
	return p.replayedAt.After(e.election.electedAt) && !e.reached(p.replayedAt.Add(e.state.Settings.PromoteBudget))
}

// awaitsReplay reports whether a failed order to promote may only have timed out during a long replay. It is then repeated.
func (e *Engine) awaitsReplay() bool {
	overdue := e.reached(e.election.electedAt.Add(e.state.Settings.PromoteBudget))
	return e.replays() && (overdue || e.delayed(e.state.Primary) != 0)
}
