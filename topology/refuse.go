package topology

import (
	"fmt"
	"slices"

	"github.com/heliosdb/helios/wal"
)

// refuseNode refuses node i if it answers but must not be used.
func (v *View) refuseNode(i int) {
	n := &v.Nodes[i]
	if n.State != StateUp {
		return
	}
	if why := v.refusal(i); why != "" {
		n.State, n.Reason = StateRefused, why
		n.Lag, n.Behind = -1, 0 // its positions cannot be compared with those of the cluster
	}
}

// refusal returns why node i, which answers, must not be used; "" if it may be used. StateRefused
// has no other reasons than these.
func (v *View) refusal(i int) string {
	n := &v.Nodes[i]
	switch {
	case v.contested && n.SystemID != 0:
		return fmt.Sprintf("the hosts belong to different clusters, and none has a majority: its system identifier is %d", n.SystemID)
	case !v.member(n):
		return fmt.Sprintf("belongs to another cluster: its system identifier is %d, not %d", n.SystemID, v.SystemID)
	case v.alias(i) >= 0:
		return fmt.Sprintf("is the same server as %s", v.Nodes[v.alias(i)].Name)
	case n.warned() != "":
		return n.warned()
	case n.split:
		return fmt.Sprintf("one of two primaries on timeline %s", n.Timeline)
	case v.otherBranch(n) != "":
		return v.otherBranch(n)
	case n.Role == RolePrimary && n.Timeline == 0 && v.Timeline != 0:
		return fmt.Sprintf("primary of a timeline not yet known, the cluster is on %s", v.Timeline)
	case n.Role == RolePrimary && n.Timeline < v.Timeline:
		return fmt.Sprintf("primary of timeline %s, the cluster is on %s", n.Timeline, v.Timeline)
	case n.Role == RolePrimary && n.Timeline < v.expected.timeline && (n.SystemID == 0 || n.SystemID == v.expected.systemID):
		return fmt.Sprintf("primary of timeline %s, the manager of the cluster reports %s", n.Timeline, v.expected.timeline)
	case n.Role == RoleReplica && n.aheadOn == v.Timeline && !n.aheadRun.IsZero() && n.aheadRun.Equal(n.StartedAt):
		return "has replayed WAL that the primary lacks: clone it again"
	case n.Role == RoleReplica:
		return v.pastFork(n)
	default:
		return v.outdatedPrimary(n)
	}
}

// superseded reports whether node i, which does not answer, must not be used if it is still as in its last answer.
func (v *View) superseded(i int) bool {
	n := &v.Nodes[i]
	replaced := n.Role == RolePrimary && v.Primary >= 0 && !n.SameServer(&v.Nodes[v.Primary])
	return replaced || v.refusal(i) != ""
}

// otherBranch returns why n must be refused if its timeline has the same number as one of the
// cluster's timelines, but began at another position. It returns "" if the positions are equal or
// not known.
func (v *View) otherBranch(n *Node) string {
	own, told := n.history.Begin(n.Timeline)
	theirs, known := v.announced.Begin(n.Timeline)
	if !told || !known || own == theirs {
		return ""
	}
	return fmt.Sprintf("on another timeline %s: it began at %s, and the cluster's at %s", n.Timeline, own, theirs)
}

// pastFork returns why a replica must be refused if it has diverged: it has replayed WAL of its
// timeline beyond the point where the cluster switched to a newer one. It returns "" if no such WAL
// is known. WAL that was received but not replayed does no harm: the replica can still change to
// the newer timeline.
func (v *View) pastFork(n *Node) string {
	if n.Timeline == 0 || n.Timeline >= v.Timeline {
		return ""
	}
	shown := wal.Position{Timeline: n.Timeline, LSN: min(n.TimelineLSN, n.ReplayLSN)}
	for _, s := range v.History {
		if s.Timeline > n.Timeline && s.Timeline <= v.Timeline && shown.LSN > s.LSN {
			return fmt.Sprintf("replayed past the switch to timeline %s at %s", s.Timeline, s.LSN)
		}
	}
	return ""
}

// member reports whether n belongs to this cluster, as far as is known.
func (v *View) member(n *Node) bool { return n.SystemID == 0 || n.SystemID == v.SystemID }

// alias returns the index of an earlier node that is the same server as node i under another
// name; -1 if there is none.
func (v *View) alias(i int) int {
	if v.aliases == nil {
		return -1
	}
	return v.aliases[i]
}

// A run is the time from one start of a server to its next start or change of role. Two nodes with
// the same run are one server.
type run struct {
	role      Role
	systemID  uint64
	startedAt int64 // Unix time in ns
}

// run returns the run in which n last answered. It returns the zero run if the node is down or its
// start time is not known.
func (n *Node) run() run {
	if n.State == StateDown || n.StartedAt.IsZero() {
		return run{}
	}
	return run{n.Role, n.SystemID, n.StartedAt.UnixNano()}
}

// findAliases sets aliases. Most views show the same servers as prev, and share its aliases.
func (v *View) findAliases(prev *View) {
	if equalNodes(v.Nodes, prev.Nodes, func(a, b *Node) bool { return a.run() == b.run() }) {
		v.aliases = prev.aliases
		return
	}
	first := make(map[run]int, len(v.Nodes))
	for i := range v.Nodes {
		id := v.Nodes[i].run()
		j, known := first[id]
		switch {
		case id == run{}:
		case !known:
			first[id] = i
		default:
			if v.aliases == nil {
				v.aliases = slices.Repeat([]int{-1}, len(v.Nodes))
			}
			v.aliases[i] = j
		}
	}
}

// warned returns why companions report that n must not be used; "" if they do not, or if the
// server was restarted since.
func (n *Node) warned() string {
	if n.warning == warningDelayed && n.Role == RolePrimary {
		return ""
	}
	if !n.StartedAt.IsZero() && !n.warnedRun.IsZero() && !n.sameRun(n.warnedRun) {
		return ""
	}
	return n.warning
}

// outdatedPrimary returns why n must be refused if it claims to be a primary and companions report
// another one. If n is on a newer timeline than the companions report, their information is
// outdated, and the result is "".
func (v *View) outdatedPrimary(n *Node) string {
	if n.Role != RolePrimary || v.Told.Primary == "" || v.Told.Primary == n.Name || n.Timeline > v.Told.Timeline {
		return ""
	}
	return fmt.Sprintf("not the primary of epoch %d: that is %s", v.Told.Epoch, v.Told.Primary)
}
