package failover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// smallBacklog is how many bytes of WAL a standby may lack and still count as caught up. The same
// limit holds for received WAL that the standby has not replayed. A slow machine replays that much
// in about a tenth of a second.
const smallBacklog = 16 << 20

// PrepareBudget is how long the checkpoint before a switchover may take. The primary takes writes
// meanwhile. A primary that stops and keeps its role gets this time for its shutdown too, on top of
// Settings.StopBudget.
const PrepareBudget = time.Minute

// reconnectBudget is how long a standby may take to stream again. After a restart of its companion
// it connects twice: to the primary, and half a second later to its own relay.
const reconnectBudget = 2 * time.Second

// prepareSwitchover makes the primary run a checkpoint, so that it stops quickly. It also checks
// that a standby can take over at once. The primary takes writes meanwhile.
func (e *Engine) prepareSwitchover() {
	s := e.state
	if e.switchoverSeen.IsZero() {
		e.switchoverSeen = e.now
	}
	if s.Switchover.To == s.Primary {
		e.prepareInPlace()
		return
	}
	to, why := e.successor(s.Switchover.To)
	switch {
	case why == "" && to == "": // too few nodes have reported so far
		return
	case why != "" && (!e.targetsReported() || e.reconnecting(s.Switchover.To)): // the report may be older than the request, or the problem may pass
		return
	}
	ready := false
	if why == "" {
		ready, why = e.prepare(s.Primary, to)
	}
	switch {
	case why != "":
		e.propose(Command{Epoch: s.Epoch, Cancel: why})
	case ready:
		e.proposeFence(Fence{Planned: true, To: to, Reason: fmt.Sprintf("switchover from %s to %s", s.Primary, to)})
	}
}

// prepareInPlace begins the restart of a primary that keeps its role. It takes the steps of a
// switchover, so drivers hold their writes, and the stop counts as no failure.
func (e *Engine) prepareInPlace() {
	s := e.state
	switch ready, why := e.prepare(s.Primary); {
	case why != "":
		e.propose(Command{Epoch: s.Epoch, Cancel: why})
	case ready:
		e.proposeFence(Fence{Planned: true, To: s.Primary, Reason: "restart of " + s.Primary + " in place"})
	}
}

// prepare asks the nodes, one after the other, whether they are ready for the switchover. If one is
// not, prepare returns the reason.
func (e *Engine) prepare(nodes ...string) (ready bool, why string) {
	if e.prepared == nil {
		e.prepared, e.prepareAskedAt = map[string]Prepared{}, map[string]time.Time{}
	}
	for _, node := range nodes {
		switch answer, ok := e.prepared[node]; {
		case answer.Err != "":
			return false, fmt.Sprintf("%s is not ready for a switchover: %s", node, answer.Err)
		case ok:
			continue
		case e.reached(e.switchoverSeen.Add(PrepareBudget)):
			return false, fmt.Sprintf("%s was not ready for a switchover within %v", node, PrepareBudget)
		case e.reached(after(e.prepareAskedAt[node], PrepareBudget/4)):
			e.prepareAskedAt[node] = e.now
			e.out = append(e.out, Prepare{Node: node, Epoch: e.state.Epoch})
		}
		return false, ""
	}
	return true, ""
}

// targetsReported reports whether all reachable targets of the switchover have reported since the
// switchover was requested. When silenceLimit() has passed since the request, the result is always
// true.
func (e *Engine) targetsReported() bool {
	if e.reached(e.switchoverSeen.Add(e.silenceLimit())) {
		return true
	}
	to := e.state.Switchover.To
	return !slices.ContainsFunc(e.postgresMembers(), func(m Member) bool {
		mayTakeOver := m.Name != e.state.Primary && (to == "" || to == m.Name)
		return mayTakeOver && e.heardRecently(m.Name) && e.peer(m.Name).heardAt.Before(e.switchoverSeen)
	})
}

// reconnecting reports whether the node's standby may stream again soon.
func (e *Engine) reconnecting(node string) bool {
	p := e.peer(node)
	disconnected := p.Postgres == ServerUp && !p.Streaming
	return e.heardRecently(node) && disconnected && !e.reached(e.switchoverSeen.Add(reconnectBudget))
}

// successor returns the node that takes over, or why none can. Both results are "" while too few
// nodes have reported.
func (e *Engine) successor(to string) (node, why string) {
	listening := !e.reached(e.ledSince.Add(e.silenceLimit()))
	if listening && (!e.heardRecently(e.state.Primary) || (to != "" && !e.heardRecently(to))) {
		return "", ""
	}
	if to != "" {
		if why := e.unfitReason(to); why != "" {
			return "", why
		}
		return to, ""
	}
	var best Member
	var unfit []string
	for _, m := range e.postgresMembers() {
		if m.Name == e.state.Primary {
			continue
		}
		if why := e.unfitReason(m.Name); why != "" {
			unfit = append(unfit, why)
			continue
		}
		if best.Name == "" || e.succeedsBetter(m, best) {
			best = m
		}
	}
	if best.Name == "" && !listening {
		return "", withReason("no standby can take over at once", strings.Join(unfit, "; "))
	}
	return best.Name, ""
}

// succeedsBetter reports whether a is the better target of a switchover. The order is: fewest missing slots,
// highest priority, most replayed WAL.
func (e *Engine) succeedsBetter(a, b Member) bool {
	p, q := e.peer(a.Name), e.peer(b.Name)
	return cmp.Or(
		cmp.Compare(len(q.UncopiedSlots), len(p.UncopiedSlots)),
		cmp.Compare(a.Priority, b.Priority),
		cmp.Compare(p.ReplayLSN, q.ReplayLSN),
	) > 0
}

// unfitReason returns why the node cannot take over at once, or "" if it can.
func (e *Engine) unfitReason(node string) string {
	s := e.state
	m, ok := s.Member(node)
	p, primary := e.peer(node), e.peer(s.Primary)
	have := max(p.LSN, primary.Confirmed[node])
	switch {
	case !ok || !m.Candidate():
		return node + " is not a candidate"
	case !e.heardRecently(s.Primary):
		return s.Primary + " does not report"
	case !e.heardRecently(node):
		return node + " does not report"
	case p.Shutdown != "":
		return node + " is being shut down"
	case p.Postgres != ServerUp:
		return withReason(fmt.Sprintf("PostgreSQL of %s is %s", node, p.Postgres), p.Reason)
	case !p.Streaming:
		return withReason(node+" does not stream", p.Reason)
	case p.Paused:
		return "replay of " + node + " is paused"
	case p.GateError != "":
		return node + " cannot acknowledge commits: " + p.GateError
	case p.Unfit != "":
		return node + " cannot take over: " + p.Unfit
	case have.Behind(primary.LSN) > smallBacklog:
		return fmt.Sprintf("%s is %d bytes behind", node, have.Behind(primary.LSN))
	case p.ReplayLSN.Behind(have) > smallBacklog:
		return fmt.Sprintf("%s has %d bytes to replay", node, p.ReplayLSN.Behind(have))
	}
	return ""
}

// carryOutSwitchover stops the old primary and elects the new one, which must have all WAL of the
// old primary. If the switchover takes too long, the old primary continues.
func (e *Engine) carryOutSwitchover() {
	r, s := &e.election, e.state
	e.probeIfLost(s.Primary)
	if e.peer(s.Primary).dead {
		r.planned = false
		e.replacePrimary()
		return
	}
	budget := s.stopBudget()
	switch {
	case r.giveUpReason != "":
	case e.reached(r.fencedAt.Add(budget)):
		r.giveUpReason = fmt.Sprintf("it took longer than %v", budget)
	case r.stopped == nil && !e.heardRecently(s.Primary) && e.reached(e.lease.until):
		r.giveUpReason = s.Primary + " is silent" // the lease of the silent primary has ended, so it confirms nothing
	}
	switch {
	case r.giveUpReason != "":
		e.keepOldPrimary()
	case r.stopped == nil:
		if e.reached(after(r.stopAskedAt, budget/2)) {
			r.stopAskedAt = e.now
			e.out = append(e.out, Stop{Node: s.Primary, Epoch: s.Epoch})
		}
	case s.last().InPlace:
		at := r.stopped.Position
		e.proposeElect(Elect{Node: s.Primary, Reason: fmt.Sprintf("it stopped at %s", at), Sealed: []Sealed{{Node: s.Primary, Position: at}}})
	default:
		e.electSuccessor()
	}
}

// stopBudget returns how long the old primary of a planned epoch may take to stop.
func (s *State) stopBudget() time.Duration {
	if s.last().InPlace {
		return s.Settings.StopBudget + PrepareBudget // an immediate shutdown would empty its unlogged tables
	}
	return s.Settings.StopBudget
}

// recordStopped notes the answer to Stop. A primary that has shut down holds no lease.
func (e *Engine) recordStopped(in Stopped) {
	r := &e.election
	if in.Epoch != e.state.Epoch || e.state.Phase != PhaseFenced || !e.state.last().Planned {
		return
	}
	if in.Err != "" {
		r.giveUpReason = fmt.Sprintf("%s did not stop: %s", e.state.Primary, in.Err)
		return
	}
	r.stopped = &in
	e.clearLease(e.state.Primary)
}

// electSuccessor elects the target after the old primary has stopped.
func (e *Engine) electSuccessor() {
	r, to := &e.election, e.state.Switchover.To
	e.sealOne(to)
	a, ok := r.sealed[to]
	if !ok {
		e.probeIfLost(to)
		if e.peer(to).dead || (e.reached(e.ledSince.Add(e.silenceLimit())) && !e.heardRecently(to)) {
			r.giveUpReason = to + " no longer reports"
			e.keepOldPrimary()
		}
		return
	}
	if why := cmp.Or(a.Err, e.doubt(a)); why != "" {
		r.giveUpReason = fmt.Sprintf("%s cannot be promoted: %s", to, why)
		e.keepOldPrimary()
		return
	}
	elect := Elect{Node: to, Reason: fmt.Sprintf("the old primary stopped at %s", r.stopped.Position)}
	elect.Sealed = []Sealed{{Node: e.state.Primary, Position: r.stopped.Position, Reign: a.Reign}, a}
	slices.SortFunc(elect.Sealed, func(a, b Sealed) int { return strings.Compare(a.Node, b.Node) })
	if a.Position.Compare(r.stopped.Position) < 0 {
		elect.Until = r.stopped.Position
	}
	e.proposeElect(elect)
}

// keepOldPrimary elects the old primary again if it is reachable, and starts a failover if not.
func (e *Engine) keepOldPrimary() {
	r, s := &e.election, e.state
	if (r.stopped == nil && !e.heardRecently(s.Primary)) || e.peer(s.Primary).Lacks != "" {
		r.planned = false
		e.replacePrimary()
		return
	}
	elect := Elect{Node: s.Primary, Reason: "given up: " + r.giveUpReason}
	if r.stopped != nil {
		elect.Sealed = []Sealed{{Node: s.Primary, Position: r.stopped.Position}}
	}
	e.proposeElect(elect)
}
