package failover

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// An election is what the leader knows about how the current epoch gets its primary.
type election struct {
	epoch           Epoch
	fencedAt        time.Time // when this leader saw the epoch's fence committed
	searchSince     time.Time // when this leader began to look for a candidate
	proposedAt      time.Time // when the fence was proposed; zero if another leader did it
	sealed          map[string]Sealed
	answeredAt      map[string]time.Time // when each node answered its seal
	sealAskedAt     map[string]time.Time // when each node was last asked to seal
	replayed        map[string]wal.LSN   // how far each standby had replayed the timeline when it was first asked
	refusals        map[string]string    // why a node's last seal has failed
	enoughSince     time.Time            // when enough nodes had answered
	electProposedAt time.Time            // when the election was proposed

	planned      bool // the old primary must stop before the next one is elected; only used in a planned epoch
	stopAskedAt  time.Time
	stopped      *Stopped
	giveUpReason string // why the switchover is given up; "" if it is not

	electedAt      time.Time
	promoteAskedAt time.Time // when Promote was last sent
	promoted       *Promoted
}

// replacePrimary chooses the primary of a fenced epoch.
func (e *Engine) replacePrimary() {
	if e.election.planned && e.state.last().Planned {
		e.carryOutSwitchover()
		return
	}
	if e.election.searchSince.IsZero() {
		e.election.searchSince = e.now
	}
	if e.now.Before(e.lease.until) {
		e.probeIfLost(e.state.Primary)
	}
	e.sealAll()
	if why := e.obstacle(); why != "" {
		e.warn("no candidate", why)
		return
	}
	e.electStandby()
}

// sealAll seals all nodes with data at once. The last primary is asked only if its companion
// reports.
func (e *Engine) sealAll() {
	for _, m := range e.postgresMembers() {
		if m.Name != e.state.Primary || e.heardRecently(m.Name) {
			e.sealOne(m.Name)
		}
	}
}

// nextSeal returns when the node is asked to seal. The result wanted is false if its answer is final.
func (e *Engine) nextSeal(node string) (at time.Time, wanted bool) {
	r := &e.election
	every := e.state.Settings.SealBudget
	if !e.heardRecently(node) {
		every = max(every, min(e.now.Sub(r.fencedAt)/4, time.Second))
	}
	if e.sealedRecently(node) {
		a := r.sealed[node]
		mayGrow := a.Buffered.LSN != 0 || e.shortfall(a.Position) != "" // the relay or the archive may have more
		if a.Err == "" && e.doubt(a) == "" && !mayGrow {
			return time.Time{}, false
		}
		every = time.Second // the node's problem may be solved by now
		if node == e.state.Primary {
			every = e.state.Settings.SealBudget // the last primary may be starting, and may have the most WAL
		}
	}
	return after(r.sealAskedAt[node], every), true
}

func (e *Engine) sealOne(node string) {
	r := &e.election
	if at, wanted := e.nextSeal(node); !wanted || !e.reached(at) {
		return
	}
	if r.sealAskedAt[node].IsZero() {
		r.replayed[node] = e.peer(node).shown.replayed
	}
	r.sealAskedAt[node] = e.now
	e.out = append(e.out, Seal{Node: node, Epoch: r.epoch})
}

// recordSealed notes the answer to a seal. The node has promised a newer epoch, so it holds no
// lease. An answer that arrives after the epoch got its primary is ignored.
func (e *Engine) recordSealed(a SealAnswer) {
	if a.Epoch != e.state.Epoch || e.state.Phase != PhaseFenced {
		return
	}
	if m, ok := e.state.Member(a.Node); !ok || m.Witness {
		return
	}
	if a.SystemID != 0 && a.SystemID == e.state.Upgrade.Retired() {
		a.Err = "its data is of a major version that the cluster has given up"
	}
	e.election.refusals[a.Node] = a.Err
	if a.Err != "" {
		return
	}
	a.Sealed.Node = a.Node
	e.election.sealed[a.Node], e.election.answeredAt[a.Node] = a.Sealed, e.now
	e.clearLease(a.Node)
}

// sealedRecently reports whether the node was sealed and is still reachable.
func (e *Engine) sealedRecently(node string) bool {
	at, ok := e.election.answeredAt[node]
	return ok && (e.heardRecently(node) || !e.reached(at.Add(e.silenceLimit())))
}

// sealAnswers returns the answers that the election is based on, sorted by node.
//
// One answer counts only if the others are not enough for an election. If the last primary became
// ready, this is its answer. Otherwise it is the answer of the node that abandonedPrimary() returns.
//
// With asynchronous commits, the answer of a last primary that was ready never counts here:
// lastPrimaryAnswer() decides about its WAL.
func (e *Engine) sealAnswers() []Sealed {
	s := e.state
	apart := s.Primary
	if !s.wasReady() {
		apart = s.abandonedPrimary()
	}
	all := e.allAnswers()
	others := slices.DeleteFunc(slices.Clone(all), func(a Sealed) bool { return a.Node == apart })
	mayCount := !s.wasReady() || s.SyncSet.Need() > 0
	if mayCount && !e.enoughAnswers(others) && e.enoughAnswers(all) {
		return all
	}
	return others
}

// allAnswers returns the answers of the sealed nodes, sorted by name. An answer that the evidence
// puts in doubt counts only in a forced failover: if its node is the target, or if no other node
// with WAL has answered within a lease.
func (e *Engine) allAnswers() []Sealed {
	s := e.state
	var all, sound []Sealed
	for _, m := range e.postgresMembers() {
		if !e.sealedRecently(m.Name) {
			continue
		}
		a := e.election.sealed[m.Name]
		if id := e.peer(m.Name).SystemID; id == 0 || id == s.SystemID {
			all = append(all, a)
		}
		if e.doubt(a) == "" {
			sound = append(sound, a)
		}
	}
	waitedInVain := func() bool {
		return s.furthest(sound).Node == "" && e.reached(e.election.fencedAt.Add(s.Settings.Lease))
	}
	if s.last().Forced && (s.Switchover != nil || waitedInVain()) {
		return all
	}
	return e.atStartOfTimeline(sound)
}

// answersMissing reports whether a standby has not answered yet.
func (e *Engine) answersMissing() bool {
	n := len(e.postgresMembers()) - 1
	for node := range e.election.sealed {
		if node != e.state.Primary && e.sealedRecently(node) {
			n--
		}
	}
	return n > 0
}

// isUnforcedAsync reports whether the present election may lose commits, although no operator has accepted that.
func (s *State) isUnforcedAsync() bool { return s.SyncSet.Need() == 0 && !s.last().Forced }

// awaitsSlowStandby reports whether an asynchronous election with WAL up to reach waits for a standby that reports, but
// has not named its position. It does if it is known to lose WAL otherwise, and at most for one lease.
func (e *Engine) awaitsSlowStandby(reach wal.Position) bool {
	s := e.state
	mayLose := s.isUnforcedAsync() && reach.Timeline == s.Timeline
	if !mayLose || e.reached(e.election.searchSince.Add(s.Settings.Lease)) {
		return false
	}
	return slices.ContainsFunc(e.postgresMembers(), func(m Member) bool {
		p := e.peer(m.Name)
		isSlow := m.Name != s.Primary && e.heardRecently(m.Name) && e.election.sealed[m.Name].Position.LSN == 0
		return isSlow && p.Timeline == s.Timeline && reach.LSN < max(p.LSN, e.written().committed)
	})
}

// electStandby elects the best standby once enough nodes are sealed, the others had time to answer,
// and the last lease has surely ended.
func (e *Engine) electStandby() {
	r, s := &e.election, e.state
	answers := e.sealAnswers()
	if !e.enoughAnswers(answers) {
		r.enoughSince = time.Time{}
		e.reelectLastAfterDelay("too few standbys were sealed")
		return
	}
	if r.enoughSince.IsZero() {
		r.enoughSince = e.now
	}
	if e.answersMissing() && !e.reached(r.enoughSince.Add(s.Settings.SealBudget)) {
		return
	}
	answers, ranked := e.candidates(answers)
	if len(ranked) == 0 {
		e.reelectLastAfterDelay(s.whyNoCandidate(answers))
		return
	}
	best := ranked[0]
	last, why := e.lastPrimaryAnswer(best)
	if why != "" {
		e.reelectLast(why)
		return
	}
	if last.Node != "" {
		answers = append(answers, last)
	}
	reach := s.reach(best.Node, answers)
	if why := e.shortfall(reach); why != "" {
		e.reelectLastAfterDelay(why)
		return
	}
	if e.awaitsSlowStandby(reach) {
		return
	}
	e.clearWarning("no candidate")
	elect := Elect{Node: best.Node, Sealed: s.withLastReadyExcused(s.withAbsent(answers)), Reason: fmt.Sprintf("%s is at %s", best.Node, best.Position)}
	if far := s.furthest(answers); s.compareSealed(best, far) < 0 && !s.last().Forced {
		elect.Until = far.Position
		elect.Reason += fmt.Sprintf(", and first fetches WAL up to %s", far.Position)
	}
	if e.reached(e.lease.until) && e.reached(e.retryAt(best.Node)) {
		e.proposeElect(elect)
	}
}

// whyNoCandidate returns the reason why none of the nodes that have answered may be promoted.
func (s *State) whyNoCandidate(answers []Sealed) string {
	if far := s.furthest(answers).Position; far.LSN != 0 && far.Timeline < s.Timeline {
		return fmt.Sprintf("no node has WAL of timeline %s; the newest WAL ends at %s", s.Timeline, far)
	}
	return "none of the standbys can be promoted"
}

// enoughAnswers reports whether the answers allow an election. Where commits wait for standbys, the
// sync set says how many are needed ([SyncSet.Need]). Otherwise half of the other nodes are needed,
// so that a standby that lags far behind does not win while the rest are starting. A forced
// failover needs only one answer. If it names a target, this must be the target's answer.
func (e *Engine) enoughAnswers(answers []Sealed) bool {
	s := e.state
	if last := s.last(); last.Forced {
		to := s.Switchover
		return len(answers) > 0 && (to == nil || slices.ContainsFunc(answers, func(a Sealed) bool { return a.Node == to.To }))
	}
	if s.SyncSet.Need() > 0 {
		return s.enoughSealed(s.withLastReadyExcused(s.withAbsent(s.comparable(e.vouching(answers)))))
	}
	return len(answers) > 0 && 2*len(answers) >= len(e.postgresMembers())-1
}

// lastPrimaryAnswer decides about the WAL of the last primary in an asynchronous election. This WAL
// may contain acknowledged commits that the best standby lacks.
//   - If the standby can fetch this WAL, the result last is the answer of the last primary.
//   - If the standby cannot fetch this WAL, or if the last primary has not reported its position,
//     the election must wait. The result why is the reason. The election waits for at most one
//     lease, as it does for a silent primary.
//
// If another node was elected after the last ready primary, that primary counts as a standby: see
// sealAnswers().
func (e *Engine) lastPrimaryAnswer(best Sealed) (last Sealed, why string) {
	s := e.state
	name := s.Primary
	mayHaveMore := s.isUnforcedAsync() && s.wasReady()
	mayAnswer := e.stays(name) && e.peer(name).Postgres != ServerHung
	if !mayHaveMore || !mayAnswer || e.reached(e.election.searchSince.Add(s.Settings.Lease)) {
		return Sealed{}, ""
	}
	last, promised := e.election.sealed[name]
	switch {
	case promised && e.doubt(last) != "":
		return Sealed{}, ""
	case !promised || last.Err != "" || s.Astray(last.Reign, last.Position):
		return Sealed{}, name + " has not reported its WAL position"
	case s.compareSealed(last, best) <= 0:
		return Sealed{}, ""
	case last.Relayed && last.Position.Timeline == best.Position.Timeline:
		return last, ""
	}
	return Sealed{}, fmt.Sprintf("%s has more WAL than %s, which is at %s", name, best.Node, best.Position)
}

// reelectLastAfterDelay elects the last primary again if that node can continue. This is always
// safe, because the node then has every acknowledged commit. But a standby takes over more quickly,
// so the standbys get a short time first.
func (e *Engine) reelectLastAfterDelay(why string) {
	if len(e.postgresMembers()) == 1 || e.reached(e.election.searchSince.Add(e.state.Settings.SealBudget)) {
		e.reelectLast(why + e.remedy())
	}
}

// reelectLast elects the last primary again, or warns while that is not possible.
func (e *Engine) reelectLast(why string) {
	s := e.state
	if !e.lastCanContinue() {
		if e.reached(e.election.searchSince.Add(s.Settings.SealBudget)) {
			e.warn("no candidate", fmt.Sprintf("epoch %d has no node that can become the primary: %s", s.Epoch, why))
		}
		return
	}
	if (e.lease.holder != s.Primary && !e.reached(e.lease.until)) || !e.reached(e.retryAt(s.Primary)) {
		return
	}
	elect := Elect{Node: s.Primary, Reason: s.Primary + " is back and has every acknowledged commit"}
	if a, promised := e.election.sealed[s.Primary]; promised {
		elect.Sealed = []Sealed{a}
	}
	e.proposeElect(elect)
}

// remedy returns the end of the warning about an election that cannot proceed: the nodes that it
// waits for, and the commands. It is empty during the first lease, when nodes may only be slow.
func (e *Engine) remedy() string {
	if !e.reached(e.election.searchSince.Add(e.state.Settings.Lease)) {
		return ""
	}
	if node := e.working(); node != "" {
		return "; waiting for " + node + ", which reads or replays its WAL: helios status shows how far it is"
	}
	var text strings.Builder
	var away []string
	for _, m := range e.postgresMembers() {
		a := e.election.sealed[m.Name]
		a.Node = m.Name
		switch why := cmp.Or(e.doubt(a), a.Err); {
		case e.heardRecently(m.Name) && e.peer(m.Name).DiskStall > 0:
			fmt.Fprintf(&text, "; %s: its disk hangs", m.Name)
		case e.sealedRecently(m.Name) && why != "":
			fmt.Fprintf(&text, "; %s: %s", m.Name, why)
		case e.sealedRecently(m.Name) && e.lostWAL(m.Name, a.Position):
			fmt.Fprintf(&text, "; %s: it has lost WAL that it had replayed", m.Name)
		case e.sealedRecently(m.Name):
		case e.heardRecently(m.Name):
			fmt.Fprintf(&text, "; %s: %s", m.Name, cmp.Or(e.election.refusals[m.Name], "it has not answered"))
		default:
			away = append(away, m.Name)
		}
	}
	if len(away) > 0 {
		fmt.Fprintf(&text, "; waiting for %s: start helios server there", strings.Join(away, ", "))
	}
	return text.String() + "; to accept the loss of commits, run helios failover --force"
}

// lastCanContinue reports whether the last primary can be the primary again, without a comparison with the WAL of the other nodes.
//
// A node that was elected and did not become ready is no last primary: the WAL that it was elected for may have been in
// the memory of a relay. It needs a new election with the other nodes, unless an operator has chosen it.
func (e *Engine) lastCanContinue() bool {
	s := e.state
	if s.Primary != s.Ruler() && !s.forcedSinceReady(s.Primary) {
		return false
	}
	p := e.peer(s.Primary)
	a, promised := e.election.sealed[s.Primary]
	current := p.Epoch == s.Epoch && p.Timeline >= s.Timeline && (s.Primary != s.Ruler() || p.LSN >= e.leastOwnWAL())
	runs := p.Postgres == ServerUp && p.Primary && current
	sealed := promised && a.Err == ""
	otherOrdered := s.last().Forced && s.Switchover != nil && s.Switchover.To != s.Primary
	a.Node = s.Primary
	sound := e.doubt(a) == "" || slices.Contains(e.allAnswers(), a)
	available := (sealed || runs) && !p.cannotCommit()
	complete := s.hasAllCommits() && sound
	return available && complete && !otherOrdered && e.stays(s.Primary)
}

// retryAt returns when a node that has failed to take over may be elected again; zero if it has not
// failed. The delay grows with each failure.
func (e *Engine) retryAt(node string) time.Time {
	n := e.state.failures()[node]
	if n == 0 {
		return time.Time{}
	}
	rest := wait.Backoff{First: e.state.Settings.Lease / 4, Longest: e.state.Settings.PromoteBudget}
	return e.election.fencedAt.Add(rest.After(min(n-1, 6)))
}

// proposeElect proposes an election. The last ready primary is not started before its marks are
// complete: it would continue its timeline.
func (e *Engine) proposeElect(c Elect) {
	if c.Node == e.state.Ruler() && e.peer(c.Node).Postgres != ServerUp && e.listening() {
		return
	}
	r := &e.election
	c.Epoch = r.epoch
	if !r.proposedAt.IsZero() {
		c.Timing.Fence = r.fencedAt.Sub(r.proposedAt)
	}
	c.Timing.Seal = e.now.Sub(r.fencedAt)
	e.propose(Command{Elect: &c})
	if e.pending != nil && e.pending.at.Equal(e.now) {
		r.electProposedAt = e.now
	}
}

// candidates returns two lists: ranked contains the nodes that may be promoted, best first, and
// basis contains the answers that the election is based on. These are normally all answers.
//
// Sometimes the nodes with the most WAL have failed to take over, and no companion can send their
// WAL to other nodes. If the other answers are enough for an election, the election then ignores
// these nodes. With semi-synchronous commits, the other nodes still have every acknowledged commit.
//
// If no node can be promoted without it, the answer of the node that abandonedPrimary() returns counts too.
func (e *Engine) candidates(answers []Sealed) (basis, ranked []Sealed) {
	s := e.state
	ranked = e.rank(answers)
	if !s.wasReady() && (len(ranked) == 0 || e.shortfall(s.furthest(answers).Position) != "") {
		answers = e.allAnswers()
		ranked = e.rank(answers)
	}
	far := s.furthest(answers)
	rest := slices.DeleteFunc(slices.Clone(answers), func(a Sealed) bool { return s.compareSealed(a, far) == 0 })
	if s.last().Forced || !e.enoughAnswers(rest) || e.shortfall(s.furthest(rest).Position) != "" {
		return answers, ranked
	}
	others, failed := e.rank(rest), s.failures()
	if len(others) > 0 && (len(ranked) == 0 || failed[others[0].Node] < failed[ranked[0].Node]) {
		return rest, others
	}
	return answers, ranked
}

// canFetch reports whether other nodes can fetch the WAL of the node in far. They can if a sealed
// node has all of this WAL, and can send it from its companion or from its running standby.
func (e *Engine) canFetch(far Sealed, sealed []Sealed) bool {
	return slices.ContainsFunc(sealed, func(a Sealed) bool {
		if e.state.compareSealed(a, far) != 0 {
			return false
		}
		return a.Relayed || (a.ReplayLSN != 0 && !e.peer(a.Node).Primary)
	})
}

// continuesAsPrimary reports whether the node's server runs as a primary or will start as one.
// Such a server receives no WAL.
func (e *Engine) continuesAsPrimary(node string) bool {
	p := e.peer(node)
	return p.Primary && (p.Postgres == ServerUp || node == e.state.Ruler())
}

// rank returns the sealed nodes that may be promoted, best first. The order is: fewest recent
// failures, an operator's wish, highest timeline and LSN, no delay, fewest missing slots, highest priority, the zone
// with the most sealed nodes, least WAL to replay, name.
func (e *Engine) rank(sealed []Sealed) []Sealed {
	may := slices.DeleteFunc(slices.Clone(sealed), func(a Sealed) bool { return !e.eligible(a, sealed) })
	failed := e.state.failures()
	slices.SortFunc(may, func(a, b Sealed) int {
		m, _ := e.state.Member(a.Node)
		n, _ := e.state.Member(b.Node)
		return cmp.Or(
			cmp.Compare(failed[a.Node], failed[b.Node]),
			cmp.Compare(e.wish(b.Node), e.wish(a.Node)),
			e.state.compareSealed(b, a),
			cmp.Compare(e.delayed(a.Node), e.delayed(b.Node)),
			cmp.Compare(len(e.peer(a.Node).UncopiedSlots), len(e.peer(b.Node).UncopiedSlots)),
			cmp.Compare(n.Priority, m.Priority),
			cmp.Compare(e.sealedInZone(n, sealed), e.sealedInZone(m, sealed)),
			cmp.Compare(a.ReplayLSN.Behind(a.Position.LSN), b.ReplayLSN.Behind(b.Position.LSN)),
			strings.Compare(a.Node, b.Node),
		)
	})
	return may
}

// wish returns 1 for the node that an operator wants as the next primary, and 0 for all others.
func (e *Engine) wish(node string) int {
	if node == e.wanted {
		return 1
	}
	return 0
}

// eligible reports whether the node that has given the answer a may be promoted.
func (e *Engine) eligible(a Sealed, all []Sealed) bool {
	s := e.state
	m, _ := s.Member(a.Node)
	if a.Position.LSN == 0 {
		return false
	}
	if s.last().Forced {
		return s.Switchover == nil || s.Switchover.To == a.Node
	}
	p := e.peer(a.Node)
	hangs := p.DiskStall > 0 || (a.Node == s.Primary && p.Postgres == ServerHung)
	if !m.Candidate() || a.Err != "" || hangs || p.Shutdown != "" {
		return false
	}
	far := s.furthest(all)
	switch {
	case far.Parent != 0 && a.Parent == 0:
		return false // no node has the WAL that this node would ask for
	case a.Position.Timeline < far.Position.Timeline && (s.pastFork(a.Position) || s.pastPromotion(a.Position, far.Node)):
		return false // the node cannot fetch the WAL of the furthest node
	case s.Astray(a.Reign, a.Position):
		return false
	case a.Position.Timeline > s.Timeline && a.Reign != far.Reign:
		return false // the node's timeline never had a ready primary, and the furthest node is not on it
	case s.compareSealed(a, far) < 0 && (e.continuesAsPrimary(a.Node) || !e.canFetch(far, all)):
		return false
	}
	return far.Position.Timeline >= s.Timeline // before the node is promoted, it fetches the WAL of the furthest node
}

// sealedInZone counts the sealed nodes in the zone of m, without m itself.
func (e *Engine) sealedInZone(m Member, sealed []Sealed) int {
	n := 0
	for _, a := range sealed {
		if o, _ := e.state.Member(a.Node); o.Name != m.Name && o.Zone == m.Zone {
			n++
		}
	}
	return n
}

// delayed returns 1 for a standby whose replay is delayed, and 0 for all other nodes.
func (e *Engine) delayed(node string) int {
	if e.peer(node).ApplyDelay != "" {
		return 1
	}
	return 0
}
