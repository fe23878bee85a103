package failover

import "slices"

// updateSyncSet adapts two sets of standbys to the standbys that are available. The sync set is in
// the log, and elections use it. The gate is the set whose flushes the primary's commits wait for.
// The two sets cannot change at the same moment, so updateSyncSet changes one at a time. It chooses
// the order so that an election by the old or the new sync set always finds each commit that the
// gate has confirmed.
func (e *Engine) updateSyncSet() {
	s := e.state
	if s.Phase != PhaseElected && s.Phase != PhaseReady {
		e.gate, e.gateNumber = SyncSet{}, 0
		return
	}
	if e.pending != nil && e.pending.SyncSet != nil {
		return // the gate is safe for both the old and the proposed sync set
	}
	want, known := e.wantedSet()
	switch {
	case !known:
		hold := s.SyncSet.without(s.Primary)
		hold.K = max(hold.K, s.Settings.MinReplicas)
		e.setGate(hold)
	case want.Equal(s.SyncSet):
		e.setGate(want)
	case e.gateNumber != 0 && s.Phase == PhaseReady && e.gateSettled(want):
		e.propose(Command{Epoch: s.Epoch, SyncSet: &want})
	default:
		e.setGate(gateBetween(s.SyncSet, want, s.Primary))
	}
}

// setGate changes the gate that the primary is assigned.
func (e *Engine) setGate(g SyncSet) {
	if e.gateNumber == 0 || !e.gate.Equal(g) {
		e.gate, e.gateNumber = g, e.assignmentNumber+1
	}
}

// gateSettled reports whether the wanted set may become the sync set in the log. There are three
// conditions:
//   - The primary uses the newest gate.
//   - An election by the wanted set finds each commit that this gate confirms.
//   - K members of the wanted set, or K members of the gate, have flushed all WAL from before the
//     gate changed. So an election by the wanted set also finds the commits that the previous gate
//     confirmed.
func (e *Engine) gateSettled(want SyncSet) bool {
	s := e.state
	p := e.peer(s.Primary)
	reportIsCurrent := !p.heardAt.IsZero() && p.Epoch == s.Epoch && p.Term == e.term
	hasGate := p.Number >= e.gateNumber && p.Gate.Set.Equal(e.gate)
	if !reportIsCurrent || !hasGate {
		return false
	}
	if !want.covers(e.gate, s.Primary) {
		return false
	}
	n := 0
	for _, m := range want.Members {
		if p.Confirmed[m] >= p.Gate.Changed {
			n++
		}
	}
	return n >= want.K || p.Gate.Settled
}

// wantedSet returns the sync set that fits the standbys that stream now. It returns false if there
// are too few standbys: then the set stays, and commits wait.
func (e *Engine) wantedSet() (SyncSet, bool) {
	s := e.state
	if s.Settings.Mode == Async {
		return SyncSet{}, true
	}
	var in, fresh []string
	for _, m := range e.postgresMembers() {
		switch {
		case m.Name == s.Primary || !m.CanSync() || e.peer(m.Name).ApplyDelay != "":
		case s.SyncSet.Has(m.Name) && e.streamedRecently(m.Name):
			in = append(in, m.Name)
		case !s.SyncSet.Has(m.Name) && e.caughtUp(m.Name):
			fresh = append(fresh, m.Name)
		}
	}
	for _, name := range fresh {
		// A standby that has just begun to stream is added at once only if commits need it.
		if len(in) < s.Settings.K || e.reached(e.peer(name).streamingSince.Add(e.silenceLimit())) {
			in = append(in, name)
		}
	}
	slices.Sort(in)
	if len(in) < s.Settings.MinReplicas {
		return SyncSet{}, false
	}
	return SyncSet{Members: in, K: min(s.Settings.K, len(in))}, true
}

// streamedRecently reports whether the standby streams, or did until a moment ago.
func (e *Engine) streamedRecently(name string) bool {
	p := e.peer(name)
	return !p.dead && !e.reached(later(p.lastStreaming, e.ledSince).Add(e.silenceLimit()))
}

// caughtUp reports whether the standby streams and lacks little WAL.
func (e *Engine) caughtUp(name string) bool {
	p, primary := e.peer(name), e.peer(e.state.Primary)
	inThisEpoch := p.Epoch == e.state.Epoch && primary.Epoch == e.state.Epoch
	lacksLittle := primary.Confirmed[name] > 0 && primary.Confirmed[name].Behind(primary.LSN) <= smallBacklog
	return e.heardRecently(name) && p.Streaming && inThisEpoch && lacksLittle
}
