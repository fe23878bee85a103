package failover

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// watchPrimary checks a ready primary. If the primary has failed, watchPrimary fences its epoch.
func (e *Engine) watchPrimary() {
	s := e.state
	e.probeIfLost(s.Primary)
	e.noteServing()
	failed := e.suspicion()
	why := cmp.Or(failed, e.diskSuspicion())
	switch {
	case why == "":
		e.clearWarning("suspect")
		if s.Switchover != nil {
			e.prepareSwitchover()
		}
	case s.Paused:
		e.warn("suspect", why+": no failover, the cluster is paused")
	case !s.Settings.AutoFailover:
		e.warn("suspect", why+": auto_failover is off, so that an operator decides")
	case failed == "" && !e.hasCandidateWithDisk():
		e.warn("suspect", why+": no failover, no replica has shown that its own disk works")
	default:
		e.proposeFence(Fence{Reason: why})
	}
}

// suspicion returns the reason to replace the primary, or "" if there is no reason.
func (e *Engine) suspicion() string {
	s := e.state
	name, p := s.Primary, e.peer(s.Primary)
	if p.dead {
		return fmt.Sprintf("%s is dead: %s found its ports closed", name, p.observers)
	}
	if p.heardAt.IsZero() {
		if e.reached(e.silenceDeadline()) {
			return fmt.Sprintf("%s has not reported to this leader", name)
		}
		return ""
	}
	ours := p.Epoch == s.Epoch && !p.heardAt.Before(e.phaseSince) // reports from before this phase may not be about this epoch
	switch {
	case ours && p.Lacks != "":
		return name + " cannot be the primary: " + p.Lacks
	case ours && p.Primary && p.Timeline > s.Timeline:
		return fmt.Sprintf("%s is on timeline %s, not on %s", name, p.Timeline, s.Timeline)
	case ours && e.returnsLease(p.Report):
		return withReason(name+" gave its lease back", p.Reason)
	case ours && p.Postgres == ServerHung:
		return withReason("PostgreSQL of "+name+" hangs", p.Reason)
	}
	if until := e.serveDeadline(); !until.IsZero() && e.reached(until) {
		return withReason(fmt.Sprintf("%s does not serve: PostgreSQL is %s", name, p.Postgres), p.Reason)
	}
	if e.reached(e.silenceDeadline()) {
		return name + " is silent"
	}
	return ""
}

// silenceDeadline returns the time at which the primary must be replaced if it sends no further report.
func (e *Engine) silenceDeadline() time.Time {
	p := e.peer(e.state.Primary)
	return later(e.lease.until, leaseEnd(later(e.phaseSince, p.heardAt), e.state.Settings.Lease), p.awayUntil)
}

// noteServing records since when the primary takes no writes, although its companion reports.
func (e *Engine) noteServing() {
	p := e.peer(e.state.Primary)
	wantsLease := p.WantsLease && p.Epoch == e.state.Epoch
	switch {
	case p.heardAt.IsZero():
	case wantsLease && p.DiskStall > 0 && e.state.Settings.MaxDiskStall > 0: // new sessions may wait for the disk too
		p.notServingSince = time.Time{}
	case wantsLease && p.Postgres == ServerUp && p.Primary,
		wantsLease && len(e.postgresMembers()) == 1: // a fence would only stall the open sessions
		p.notServingSince = time.Time{}
	case p.notServingSince.IsZero():
		p.notServingSince = e.now
	}
}

// serveDeadline returns the time at which the primary must be replaced because it takes no writes,
// although its companion reports. If the primary takes writes, the result is zero. After a start of
// its companion, a primary needs some time: PostgreSQL may stay down until an assignment arrives.
func (e *Engine) serveDeadline() time.Time {
	p := e.peer(e.state.Primary)
	if p.notServingSince.IsZero() {
		return time.Time{}
	}
	if p.Postgres == ServerStarting {
		return later(p.startingSince, p.notServingSince).Add(e.state.Settings.PromoteBudget)
	}
	return later(leaseEnd(p.notServingSince, e.state.Settings.Lease), p.awayUntil)
}

func withReason(what, why string) string {
	if why == "" {
		return what
	}
	return what + ": " + why
}

func later(t time.Time, others ...time.Time) time.Time {
	for _, o := range others {
		if o.After(t) {
			t = o
		}
	}
	return t
}

// recordLost notes that the permanent connection to a node's companion broke.
func (e *Engine) recordLost(node string) {
	if _, member := e.state.Member(node); !member {
		return
	}
	p := e.peer(node)
	p.connectionLost, p.lostAt, p.reportsSinceLoss, p.portsClosedBy, p.probedAt = true, e.now, 0, nil, time.Time{}
	p.probeRound++
}

// probeIfLost looks for the proof that the node is dead, and sets peer.dead when it is complete. The
// proof has two parts. First, the node has closed the connection to its companion. Second, since the last
// report of the node, two other companions have found both of its ports closed. If there is only one other
// companion, its result is enough. Then no process on the node can confirm a commit, so its lease has
// ended too.
func (e *Engine) probeIfLost(node string) {
	p := e.peer(node)
	switch {
	case p.dead || !p.connectionLost:
	case len(p.portsClosedBy) >= min(2, len(e.state.Members)-1):
		p.dead, p.observers = true, strings.Join(slices.Sorted(maps.Keys(p.portsClosedBy)), " and ")
		e.clearLease(node)
	case e.reached(e.nextProbe(p)):
		p.probedAt = e.now
		for _, m := range e.state.Members {
			if m.Name != node && (m.Name == e.self || e.heardRecently(m.Name)) {
				e.out = append(e.out, Probe{Node: node, By: m.Name, Round: p.probeRound})
			}
		}
	}
}

// nextProbe returns when a lost node is probed again. The pauses are short at first, because the
// processes of a machine that crashes do not end at the same moment.
func (e *Engine) nextProbe(p *peer) time.Time {
	longest := max(e.state.Settings.Lease/20, 50*time.Millisecond)
	return after(p.probedAt, min(longest, max(p.probedAt.Sub(p.lostAt), 10*time.Millisecond)))
}

// recordObserved notes the result of a probe.
func (e *Engine) recordObserved(o Observed) {
	p := e.peers[o.Node]
	if p == nil || o.Round != p.probeRound || o.By == o.Node {
		return
	}
	switch {
	case o.Companion == DialledOpen:
		p.connectionLost, p.portsClosedBy = false, nil
	case o.Companion == DialledRefused && o.Postgres == DialledRefused:
		if p.portsClosedBy == nil {
			p.portsClosedBy = map[string]bool{}
		}
		p.portsClosedBy[o.By] = true
	default:
		delete(p.portsClosedBy, o.By)
	}
}
