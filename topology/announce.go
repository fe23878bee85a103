package topology

import (
	"cmp"
	"slices"
	"time"

	"github.com/heliosdb/helios/wal"
)

// This file decides what a companion's bulletin adds to a view. A bulletin counts for the choice of
// the primary and for WAL positions. Whether this process can reach a node is decided by its own
// probes.

// Phases, states and roles of a [Bulletin] that this package acts on.
const (
	phaseFenced   = "fenced"
	phaseElected  = "elected"
	phaseReady    = "ready"
	statePastFork = "diverged"
	rolePrimary   = "primary"
	roleReplica   = "replica"
	roleUnknown   = "unknown"
)

// warningDelayed is the reason why a replica with recovery_min_apply_delay is refused.
const warningDelayed = "its companion reports that its replay is delayed"

// An Announcement is what companions report about the whole cluster.
type Announcement struct {
	SystemID uint64       // of the cluster that they report about; 0 if not known
	Epoch    uint64       // the highest epoch that was reported
	Timeline wal.Timeline // of the last primary that they know

	KeptSince    wal.Timeline // as in the Bulletin
	Acknowledged wal.LSN      // likewise; it is not kept without bulletins
	Replaces     uint64       // as in the Bulletin

	Heard    bool   // bulletins are arriving; if not, the fields above keep their values, and those below are not set
	Ready    bool   // there is a primary that accepts writes
	Hold     bool   // new writes wait: there is no primary, or it is about to change
	Primary  string // Name of the primary; "" if there is none, or if it is not in the view
	Stranger string // address of a primary that is not in the view; "" if there is none
}

// unheard returns the part of the announcement that stays when no companion is heard any more.
func (a Announcement) unheard() Announcement {
	return Announcement{SystemID: a.SystemID, Epoch: a.Epoch, Timeline: a.Timeline, KeptSince: a.KeptSince, Replaces: a.Replaces}
}

// of returns the announcement if it may be about the cluster with the given system identifier.
// Otherwise it returns an empty one.
func (a Announcement) of(systemID uint64) Announcement {
	if foreign(a.SystemID, systemID) {
		return Announcement{}
	}
	return a
}

// foreign reports whether two system identifiers are known and belong to different clusters.
func foreign(a, b uint64) bool { return a != 0 && b != 0 && a != b }

// announce returns the view that follows prev after bulletin b. The parameter at is when b arrived.
// It returns prev itself if b is about another cluster or an earlier epoch.
func announce(prev *View, b *Bulletin, at time.Time) *View {
	if b.Epoch < prev.Told.Epoch || (foreign(b.SystemID, prev.SystemID) && b.Replaces != prev.SystemID) {
		return prev
	}
	nodeOf := Match(prev, b)
	from := *prev
	from.Told = Announcement{
		SystemID: b.SystemID, Epoch: b.Epoch, Timeline: max(b.Timeline, prev.Told.Timeline), Heard: true,
		Hold: b.Hold || b.Phase == phaseFenced || b.Phase == phaseElected, Ready: b.Phase == phaseReady,
	}
	if foreign(b.SystemID, prev.Told.SystemID) {
		from.Told.Timeline = b.Timeline // the timelines of two systems cannot be compared
	}
	from.Told.Replaces = b.Replaces
	if foreign(b.SystemID, prev.SystemID) {
		return announce(nextView(&from, slices.Clone(prev.Nodes)), b, at) // first change to the new system
	}
	if b.Timeline == from.Told.Timeline {
		from.Told.KeptSince, from.Told.Acknowledged = b.KeptSince, b.Acknowledged
	}
	nodes := slices.Clone(prev.Nodes)
	if b.SystemID == prev.SystemID && b.SystemID != 0 {
		if prev.abandoned(b, nodeOf) {
			from.abandon(b.Timeline, nodes)
		}
		if !from.firstTold.Heard { // the first bulletin since Timeline was seen
			from.firstTold = from.Told
		}
		if b.Timeline > from.Timeline {
			from.Timeline, from.firstTold = b.Timeline, from.Told
		}
		for _, begun := range b.History {
			from.announced, from.History = from.announced.With(begun), from.History.With(begun)
		}
	}
	for i := range b.Nodes {
		r, isPrimary := &b.Nodes[i], b.Phase == phaseReady && b.Primary != "" && b.Nodes[i].Name == b.Primary
		switch {
		case nodeOf[i] >= 0:
			nodes[nodeOf[i]].updateReported(&from, b, r, isPrimary, at)
			if isPrimary {
				from.Told.Primary = nodes[nodeOf[i]].Name
				begun, _ := from.History.Begin(nodes[nodeOf[i]].Timeline)
				proveDivergence(prev, nodes, &Observation{Node: from.Told.Primary, SwitchLSN: begun})
			}
		case isPrimary:
			from.Told.Stranger = cmp.Or(r.Addr, r.Name)
		}
	}
	return nextView(&from, nodes)
}

// abandoned reports whether the cluster has given up the view's Timeline and continues on
// b.Timeline, which is older. That happens when a promotion does not complete, for example because
// all machines lost power during it.
//
// It returns false while a node is seen on a newer timeline than b's. It also returns false if b
// may be older than the view's Timeline. There are two cases in which b is certainly newer:
//   - The epoch of b is higher than the one that companions reported when the view's Timeline was
//     first seen. An equal epoch is enough if it had no ready primary at that time.
//   - Every node that was on a newer timeline has been restarted since, as a replica of the
//     primary in b.
func (v *View) abandoned(b *Bulletin, nodeOf []int) bool {
	if b.Phase != phaseReady || b.Timeline == 0 || b.Timeline >= v.Timeline || b.Timeline < v.Told.Timeline {
		return false
	}
	if v.Timeline-b.Timeline > mostAbandoned {
		return false
	}
	later := v.firstTold.Heard && (b.Epoch > v.firstTold.Epoch || (b.Epoch == v.firstTold.Epoch && !v.firstTold.Ready))
	for j := range v.Nodes {
		n := &v.Nodes[j]
		switch i := slices.Index(nodeOf, j); {
		case n.highest <= b.Timeline, !v.member(n):
		case n.Timeline > b.Timeline && (n.State == StateUp || n.State == StateRefused):
			return false
		case !later && (i < 0 || !n.rejoined(&b.Nodes[i], b.Timeline)):
			return false
		}
	}
	return true
}

// mostAbandoned is the greatest number of timelines that a cluster gives up at once. The timeline of servers that
// refuse the WAL functions is further away: it is no real one.
const mostAbandoned = 1000

// rejoined reports whether the server was restarted after it was on its highest timeline, and is
// now reported as a replica on t or an older timeline.
func (n *Node) rejoined(r *Reported, t wal.Timeline) bool {
	return n.sameRun(r.StartedAt) && !n.sameRun(n.highestRun) && r.Role == roleReplica && r.Timeline != 0 && r.Timeline <= t
}

// abandon makes t the timeline of the cluster and removes what is known of newer ones.
func (v *View) abandon(t wal.Timeline, nodes []Node) {
	newer := func(s wal.Switch) bool { return s.Timeline > t }
	for given := t + 1; given <= v.Timeline; given++ {
		begun, _ := v.History.Begin(given)
		v.Abandoned = v.Abandoned.With(wal.Switch{Timeline: given, LSN: begun})
	}
	v.Timeline = t
	v.History, v.announced = slices.DeleteFunc(slices.Clone(v.History), newer), slices.DeleteFunc(slices.Clone(v.announced), newer)
	for i := range nodes {
		n := &nodes[i]
		if !v.member(n) {
			continue
		}
		n.history, n.highest = slices.DeleteFunc(slices.Clone(n.history), newer), min(n.highest, t)
		if n.Timeline > t {
			n.Timeline, n.TimelineLSN = 0, 0
		}
	}
}

// withoutCompanions returns the view that follows prev when no companion is heard any more.
func withoutCompanions(prev *View) *View {
	if !prev.Told.Heard {
		return prev
	}
	from := *prev
	from.Told = prev.Told.unheard()
	return nextView(&from, slices.Clone(prev.Nodes))
}

// Match returns, for each of b.Nodes, the index in v.Nodes of the same server; -1 if there is
// none. Two entries are the same server if they have the same address. A server can have several
// addresses, so equal system identifiers and start times of the postmaster count too.
func Match(v *View, b *Bulletin) []int {
	nodeOf := make([]int, len(b.Nodes))
	taken := make([]bool, len(v.Nodes))
	for i := range b.Nodes {
		nodeOf[i] = v.Index(b.Nodes[i].Addr)
		if nodeOf[i] >= 0 {
			taken[nodeOf[i]] = true
		}
	}
	for i := range b.Nodes {
		for j := range v.Nodes {
			if nodeOf[i] < 0 && !taken[j] && !foreign(v.Nodes[j].SystemID, b.SystemID) && v.Nodes[j].sameRun(b.Nodes[i].StartedAt) {
				nodeOf[i], taken[j] = j, true
			}
		}
	}
	return nodeOf
}

// sameRun reports whether n was last seen with a postmaster that started at startedAt.
func (n *Node) sameRun(startedAt time.Time) bool {
	return !startedAt.IsZero() && n.StartedAt.Equal(startedAt)
}

// SameServer reports whether n and o are two names of one server: they have the same system
// identifier and the same start time of the postmaster.
func (n *Node) SameServer(o *Node) bool { return n.SystemID == o.SystemID && n.sameRun(o.StartedAt) }

// updateReported stores what a companion reports about the node. Role, timeline and positions count
// only if the server was not restarted between the last probe and the report. Until a restart they
// only move forward, so that a delayed report does no harm. A probe sent before the report does not
// undo a promotion.
func (n *Node) updateReported(v *View, b *Bulletin, r *Reported, isPrimary bool, at time.Time) {
	n.warnedRun = r.StartedAt
	switch {
	case r.State == statePastFork:
		n.warning = cmp.Or(r.Reason, "its companion reports that it has diverged")
	case !isPrimary && (r.ApplyDelay != "" || (r.Role == roleUnknown && n.warning == warningDelayed)): // a new leader knows nothing at first
		n.warning, n.warnedRun = warningDelayed, time.Time{} // a restart does not end the delay
	default:
		n.warning = ""
	}
	if !n.sameRun(r.StartedAt) || (n.State != StateUp && n.State != StateRefused) {
		return
	}
	switch {
	case r.Role == rolePrimary && isPrimary && n.Role == RoleReplica:
		n.promote(b, r, at)
	case r.Role == rolePrimary && n.Role == RolePrimary && r.Timeline == n.Timeline:
		n.CurrentLSN = max(n.CurrentLSN, r.CurrentLSN)
		n.ReplayLSN, n.TimelineLSN = n.CurrentLSN, n.CurrentLSN
	case r.Role == roleReplica && n.Role == RoleReplica:
		n.follow(v, r, at)
	}
}

// promote makes a replica the primary that b names, at most once in each epoch. If a later probe
// finds that the node is not a primary, the result of the probe counts.
func (n *Node) promote(b *Bulletin, r *Reported, at time.Time) {
	timeline := cmp.Or(r.Timeline, b.Timeline)
	if b.Epoch <= n.promotedIn || timeline <= n.Timeline {
		return
	}
	n.updatePosition(&Observation{At: at, Role: RolePrimary, Timeline: timeline, CurrentLSN: r.CurrentLSN})
	n.Role, n.ReadOnly, n.Reason = RolePrimary, false, ""
	n.promotedIn, n.doubted = b.Epoch, at
}

// follow takes over the positions of a replica. A replica that has replayed WAL beyond the switch
// point cannot change to the newer timeline without a restart, so a report of the newer timeline
// is ignored for it.
func (n *Node) follow(v *View, r *Reported, at time.Time) {
	shown := wal.Position{Timeline: n.Timeline, LSN: min(n.TimelineLSN, n.ReplayLSN)}
	if r.Timeline == 0 || r.Timeline < n.Timeline || v.History.Holds(shown, r.Timeline) == wal.Lost {
		return
	}
	if r.ReplayLSN > n.ReplayLSN {
		n.ReplayLSN, n.replayedAt = r.ReplayLSN, at
	}
	n.ReceiveLSN = max(n.ReceiveLSN, r.ReceiveLSN, n.ReplayLSN)
	n.timelineRun = r.StartedAt
	if r.Timeline > n.Timeline {
		n.Timeline, n.TimelineLSN = r.Timeline, r.ReplayLSN
	}
	n.TimelineLSN = max(n.TimelineLSN, r.ReplayLSN)
	if r.Lag >= 0 {
		n.Lag, n.Behind = r.Lag, r.Behind
	}
}
