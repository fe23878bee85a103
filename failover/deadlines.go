package failover

import "time"

// The engine compares times only with [Engine.reached], which changes nothing. This file lists the times
// at which such a comparison may turn, so that the engine gets a tick then. The simulation fails if a tick
// before the next deadline causes an action.

// reached reports whether t has come. The zero time always has.
func (e *Engine) reached(t time.Time) bool { return !e.now.Before(t) }

// after returns the time d after t; zero if t is zero.
func after(t time.Time, d time.Duration) time.Time {
	if t.IsZero() {
		return t
	}
	return t.Add(d)
}

// nextDeadline returns the earliest deadline that has not come; zero if there is none.
func (e *Engine) nextDeadline() (next time.Time) {
	add := func(times ...time.Time) {
		for _, t := range times {
			if !e.reached(t) && (next.IsZero() || t.Before(next)) {
				next = t
			}
		}
	}
	add(e.ledSince.Add(e.silenceLimit()), e.nextProposal())
	if e.pending != nil {
		add(e.proposalDeadline())
	}
	for _, p := range e.peers {
		e.peerDeadlines(p, add)
	}
	switch e.state.Phase {
	case PhaseReady:
		e.readyDeadlines(add)
	case PhaseFenced:
		e.fencedDeadlines(add)
	case PhaseElected:
		e.electedDeadlines(add)
	case PhaseForming:
	}
	return next
}

func (e *Engine) peerDeadlines(p *peer, add func(...time.Time)) {
	silence := e.silenceLimit()
	add(after(p.heardAt, silence), after(p.streamingSince, silence), after(p.lastStreaming, silence))
	add(after(p.readingSince, e.state.Settings.PromoteBudget))
	if p.connectionLost {
		add(e.nextProbe(p))
	}
}

func (e *Engine) readyDeadlines(add func(...time.Time)) {
	add(e.silenceDeadline(), e.serveDeadline(), e.nextTransfer())
	for _, limit := range []time.Duration{e.silenceLimit(), reconnectBudget, PrepareBudget} {
		add(after(e.switchoverSeen, limit))
	}
	for _, at := range e.prepareAskedAt {
		add(after(at, PrepareBudget/4))
	}
}

func (e *Engine) fencedDeadlines(add func(...time.Time)) {
	r, s := &e.election, e.state
	add(e.lease.until, r.fencedAt.Add(s.Settings.Lease), after(e.conflictAt, conflictPause))
	add(after(r.searchSince, s.Settings.SealBudget), after(r.searchSince, s.Settings.Lease), after(r.enoughSince, s.Settings.SealBudget))
	add(r.fencedAt.Add(s.stopBudget()), after(r.stopAskedAt, s.stopBudget()/2))
	for _, m := range e.postgresMembers() {
		seal, _ := e.nextSeal(m.Name)
		add(seal, after(r.answeredAt[m.Name], e.silenceLimit()), e.retryAt(m.Name))
		add(later(e.peer(m.Name).heardAt, e.ledSince).Add(s.Settings.PromoteBudget)) // an upgrade waits for the node
	}
}

func (e *Engine) electedDeadlines(add func(...time.Time)) {
	r, budget := &e.election, e.state.Settings.PromoteBudget
	add(r.electedAt.Add(budget), after(e.peer(e.state.Primary).replayedAt, budget), e.electedSilenceDeadline())
	add(after(r.promoteAskedAt, budget/4))
}
