package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
)

// markOutage finds out whether writes are acknowledged. If they are not, it gives the cause the level
// outage, and folds below it what follows from it.
func (p *picture) markOutage(trees []tree) []tree {
	o, primary := p.Overview, p.node(p.bulletin().Primary)
	switch {
	case o == nil:
		return outage(trees, hasCode("no_companion"), hasCode())
	case o.IsStranger():
		return outage(trees, hasCode("no_member"), hasCode(withoutLeader...))
	case o.Leader.Name == "" && p.hasLease(o.Primary): // only the companion that answers is cut off
		return fold(trees, hasCode("no_quorum"), hasCode(withoutLeader...))
	case o.Leader.Name == "":
		return outage(trees, hasCode("no_quorum"), hasCode(withoutLeader...))
	case p.bulletin().Primary == "":
		return p.markElection(trees)
	case !isUp(primary) && (primary.Role == "" || p.hasLease(o.Primary)): // a new leader has no report from it yet
		return trees
	case !isUp(primary):
		return outage(append(trees, tree{Finding: p.primaryDown(primary)}), hasCode("primary_down"), func(t tree) bool {
			return (t.Node == primary.Name && t.Level != LevelNote) || hasCode("warning", "not_streaming", "paused", "no_auto_failover")(t)
		})
	case primary.Reason != "" && !isConfigError(primary.Reason): // an error in the files matters only at the next start
		return p.markStalled(trees, primary)
	}
	return trees
}

// withoutLeader are the codes of the findings that come with a lost majority.
var withoutLeader = []string{"unreachable_companion", "unreachable_postgres", "not_streaming", "commits_wait", "postgres_down", "impaired"}

// outage makes the causes outages, and folds the effects below the first one.
func outage(trees []tree, isCause, isEffect func(tree) bool) []tree {
	for i := range trees {
		if isCause(trees[i]) {
			trees[i].Level, trees[i].Severity = LevelOutage, Problem
		}
	}
	return fold(trees, isCause, isEffect)
}

func hasCode(codes ...string) func(tree) bool {
	return func(t tree) bool { return slices.Contains(codes, t.Code) }
}

// markElection is for a cluster whose leader has not found a new primary yet.
func (p *picture) markElection(trees []tree) []tree {
	last := p.Overview.Primary
	isCause := hasCode("no_primary", "warning")
	ofLast := func(t tree) bool {
		return t.Node == last && (hasCode("disk_missing", "postgres_ended")(t) || (hasCode("disk_space", "config_file")(t) && len(t.follows) > 0))
	}
	if len(p.bulletin().Warnings) > 0 && slices.ContainsFunc(trees, ofLast) { // the cluster waits for this node
		isCause = ofLast
	}
	return outage(trees, isCause, func(t tree) bool {
		return hasCode("no_primary", "warning", "never_heard", "unreachable_companion")(t) || (t.Node == last && hasCode(serverFails...)(t))
	})
}

// markStalled is for a primary that answers, but acknowledges no write.
func (p *picture) markStalled(trees []tree, primary topology.Reported) []tree {
	isReason := func(t tree) bool { return t.Node == primary.Name && strings.Contains(t.What, primary.Reason) }
	stopsStandby := func(t tree) bool {
		n := p.node(t.Node)
		explains := len(t.follows) > 0 || hasCode("never_heard", "diverged", "ahead", "astray", "replay_waits", "receiver_frozen")(t) || hasCode(serverFails...)(t)
		return explains && slices.Contains(p.Overview.SyncSet.Members, t.Node) && (!isUp(n) || !n.Streaming)
	}
	waits := slices.ContainsFunc(trees, func(t tree) bool { return t.Code == "commits_wait" && isReason(t) })
	switch {
	case waits && slices.ContainsFunc(trees, stopsStandby):
		for i := range trees {
			if stopsStandby(trees[i]) {
				trees[i].Why = "no write is acknowledged, because commits wait for a standby"
				trees[i].Fix += "; if a failover may lose commits meanwhile, run helios settings set min_replicas=0"
			}
		}
		return outage(trees, stopsStandby, hasCode("commits_wait"))
	case waits && slices.ContainsFunc(trees, hasCode("too_few_standbys")):
		return outage(trees, hasCode("too_few_standbys"), hasCode("commits_wait"))
	case !slices.ContainsFunc(trees, isReason):
		trees = append(trees, tree{Finding: impaired(primary)})
	}
	return outage(trees, isReason, hasCode())
}

// primaryDown describes a primary that does not serve, and has not been replaced.
func (p *picture) primaryDown(n topology.Reported) Finding {
	f := Finding{
		Code: "primary_down", Node: n.Name, What: strings.TrimSuffix("the primary is "+n.State+": "+n.Reason, ": "),
		Why: "no node takes writes", Fix: "wait: a failover follows within seconds, and helios watch shows it",
	}
	if n.State == stateUnknown {
		f.What = "the primary does not answer"
	}
	switch {
	case p.Overview.Paused:
		f.What, f.Fix = f.What+", and the cluster is paused", "run helios resume, which permits the failover; or start "+n.Name+" again with systemctl start helios"
	case !p.Overview.Settings.AutoFailover:
		f.What, f.Fix = f.What+", and failover is not automatic", "run helios failover; or start "+n.Name+" again with systemctl start helios"
	}
	return f
}

// noPrimary describes a cluster that is on its way to a primary.
func (p *picture) noPrimary() Finding {
	o := p.Overview
	f := Finding{Code: "no_primary", Severity: Problem, Why: "writes wait or fail", Fix: "wait: this takes seconds, and helios watch shows its progress"}
	change := "failover"
	if o.Switchover != nil {
		change = "switchover"
	}
	switch {
	case o.Phase == failover.PhaseForming:
		f.What = "the cluster is being created"
	case o.Upgrade.Offline():
		f.What, f.Fix = "a major upgrade is under way", "wait: helios upgrade status shows its progress"
	case o.Switchover != nil && o.Switchover.To == o.Primary && o.Restart.Running():
		f.What = o.Primary + " restarts"
	case o.Paused && o.Switchover == nil:
		f.What, f.Fix = "the cluster is paused", "if this lasts, run helios resume, or helios promote NODE"
	case o.Phase == failover.PhaseElected:
		f.What = "a " + change + " is under way, and " + o.Primary + " is becoming the primary"
		if n := p.node(o.Primary); n.ReplayLSN.Behind(n.ReceiveLSN) >= 1<<20 {
			f.Fix = fmt.Sprintf("wait: it must first replay %d MB of WAL, and helios status shows its progress", n.ReplayLSN.Behind(n.ReceiveLSN)>>20)
		}
	default:
		f.What = "a " + change + " is under way, and a successor of " + cmp.Or(o.Primary, "the primary") + " is being chosen"
	}
	f.What = "no node takes writes: " + f.What
	return f
}

// node returns what the bulletin says about a member.
func (p *picture) node(name string) topology.Reported {
	nodes := p.bulletin().Nodes
	if at := slices.IndexFunc(nodes, nodeNamed(name)); at >= 0 {
		return nodes[at]
	}
	return topology.Reported{Name: name, State: stateUnknown}
}

func isUp(n topology.Reported) bool { return n.State == "up" || n.State == "maintenance" }

// primaryIsUp reports whether the cluster has a primary that answers, and a leader that knows it.
func (p *picture) primaryIsUp() bool {
	if p.Overview == nil { // only servers were asked
		return slices.ContainsFunc(p.Servers, func(s serverAnswer) bool { return s.Err == nil && !s.InRecovery })
	}
	return p.Overview.Leader.Name != "" && isUp(p.node(p.bulletin().Primary))
}

// hasLease reports whether a node's own companion says that it is the primary and may confirm commits.
func (p *picture) hasLease(node string) bool {
	return slices.ContainsFunc(p.Companions, func(c companionAnswer) bool {
		return c.Member.Name == node && c.Sight != nil && c.Sight.Role == "primary" && c.Sight.LeaseMS > 0
	})
}
