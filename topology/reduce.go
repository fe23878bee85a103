package topology

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/heliosdb/helios/wal"
)

// This file merges evidence into a view: the previous view and one observation go in, the next
// view comes out. Nothing here locks, reads a clock or changes the view it was given.

// readOnlyViolation is the SQLSTATE with which a server refuses a write
// (ERRCODE_READ_ONLY_SQL_TRANSACTION).
const readOnlyViolation = "25006"

// reduce returns the view that follows prev after observation o. It returns prev itself if the
// node is not in the view, or if o is older than what is known of the node.
func reduce(prev *View, o *Observation) *View {
	i := prev.Index(o.Node)
	if i < 0 || o.At.Before(prev.Nodes[i].heardAt) {
		return prev
	}
	nodes := slices.Clone(prev.Nodes)
	n := &nodes[i]
	n.heardAt = o.At
	switch {
	case o.Err != nil:
		n.State, n.Reason, n.Queued = StateDown, o.Err.Error(), o.Queued
		n.stopped = errors.Is(o.Err, syscall.ECONNREFUSED) || errors.Is(o.Err, syscall.ENOENT)
	case o.At.Add(-o.RTT).Before(n.doubted):
		return prev // the probe was sent before the failure or the promotion that set n.doubted
	default:
		n.update(o)
		proveDivergence(prev, nodes, o)
		findAhead(&prev.Nodes[i], nodes, o)
	}
	return nextView(prev, nodes)
}

// update stores a node's answer in n. Values that the answer does not contain stay as they are.
func (n *Node) update(o *Observation) {
	n.updatePosition(o)
	n.Role, n.State, n.Reason, n.stopped = o.Role, StateUp, "", false
	n.ReadOnly, n.RTT, n.SeenAt, n.Queued = o.ReadOnly, o.RTT, o.At, false
	if o.SystemID != 0 {
		n.SystemID = o.SystemID
	}
	if o.Version != 0 {
		n.Version = o.Version
	}
	if o.Settings.SegmentSize != 0 {
		n.settings = o.Settings
	}
	if !o.StartedAt.IsZero() {
		n.StartedAt = o.StartedAt
	}
	for _, begun := range o.History {
		n.history = n.history.With(begun)
	}
	if o.SwitchLSN != 0 && o.Timeline != 0 {
		n.history = n.history.With(wal.Switch{Timeline: o.Timeline, LSN: o.SwitchLSN})
	}
}

// updatePosition stores the timeline and the positions of an answer in n. It compares the node's
// old role with the new one, so the caller must change n.Role only afterwards.
func (n *Node) updatePosition(o *Observation) {
	promoted := n.Role == RoleReplica && o.Role == RolePrimary
	proven, shown := o.TimelineLSN, n.ReplayLSN
	if o.SystemID != 0 && n.SystemID != 0 && o.SystemID != n.SystemID {
		n.forget() // another server has this address
	}
	n.InsertLSN, n.XMin, n.XMax = o.InsertLSN, o.XMin, o.XMax
	n.untold = o.Timeline == 0 && o.CurrentLSN == 0 && o.ReplayLSN == 0
	if o.Role == RolePrimary {
		n.CurrentLSN = cmp.Or(o.CurrentLSN, n.CurrentLSN)
		n.ReceiveLSN, n.ReplayLSN = 0, n.CurrentLSN
		n.Lag, n.Behind = 0, 0
		proven = n.CurrentLSN
	} else {
		if n.Role == RolePrimary { // its position as a primary is not a replay position
			n.CurrentLSN, n.ReceiveLSN, n.ReplayLSN = 0, 0, 0
			n.Lag = -1
		}
		n.ReplayLSN = cmp.Or(o.ReplayLSN, n.ReplayLSN)
		n.ReceiveLSN = max(cmp.Or(o.ReceiveLSN, n.ReceiveLSN), n.ReplayLSN)
		if proven == 0 && o.Timeline != 0 {
			proven = n.ReplayLSN
		}
	}
	if n.ReplayLSN != shown {
		n.replayedAt = o.At
	}
	if o.Timeline != 0 {
		n.timelineRun = cmp.Or(o.StartedAt, n.StartedAt)
	}
	switch {
	case o.Timeline == 0 && promoted: // the number of the new timeline is not known yet
		n.Timeline, n.TimelineLSN = 0, 0
	case o.Timeline == 0:
	case o.Timeline == n.Timeline: // a proof for a timeline stays valid
		n.TimelineLSN = max(n.TimelineLSN, proven)
	default:
		n.Timeline, n.TimelineLSN = o.Timeline, proven
	}
}

// forget removes everything that was observed about n and may be wrong for another server.
func (n *Node) forget() {
	*n = Node{Name: n.Name, Zone: n.Zone, Weight: n.Weight, Lag: -1, heardAt: n.heardAt, doubted: n.doubted}
}

// proveDivergence looks for replicas that have diverged when o shows that a node was promoted. The
// new timeline begins with that promotion. A replica that had replayed WAL beyond the switch point
// before the promotion has therefore diverged. This also finds replicas that do not report their
// timeline.
func proveDivergence(prev *View, nodes []Node, o *Observation) {
	i := prev.Index(o.Node)
	was, is := &prev.Nodes[i], &nodes[i]
	if was.Role != RoleReplica || is.Role != RolePrimary || o.SwitchLSN == 0 {
		return
	}
	// The node was certainly still a replica when the last probe before o was sent.
	stillReplica := was.SeenAt.Add(-was.RTT)
	for j := range nodes {
		r := &nodes[j]
		olderReplica := j != i && r.Role == RoleReplica && r.Timeline < is.Timeline && r.SystemID == is.SystemID
		passedSwitchEarlier := r.ReplayLSN > o.SwitchLSN && !r.replayedAt.After(stillReplica)
		if olderReplica && passedSwitchEarlier {
			r.TimelineLSN = max(r.TimelineLSN, r.ReplayLSN)
		}
	}
}

// findAhead marks the replicas that have replayed more than a primary has, if o is the first answer of its server.
// That server runs on an older copy of the data, and reuses their positions. was is its node before o.
func findAhead(was *Node, nodes []Node, o *Observation) {
	if o.Role != RolePrimary || o.CurrentLSN == 0 || was.StartedAt.IsZero() || was.StartedAt.Equal(o.StartedAt) {
		return
	}
	for j := range nodes {
		r := &nodes[j]
		if r.Role != RoleReplica || r.Timeline != o.Timeline || r.SystemID != o.SystemID {
			continue
		}
		r.aheadRun = time.Time{}
		if r.ReplayLSN > o.CurrentLSN && !r.replayedAt.After(o.At.Add(-o.RTT)) {
			r.aheadRun, r.aheadOn = r.StartedAt, o.Timeline
		}
	}
}

// doubt returns the view that follows prev after a statement on the named node failed with err.
func doubt(prev *View, name string, err error, now time.Time) *View {
	i := prev.Index(name)
	if i < 0 {
		return prev
	}
	refused := refusedWrite(err)
	if refused && prev.Nodes[i].Role != RolePrimary {
		return prev // a replica refuses writes anyway
	}
	nodes := slices.Clone(prev.Nodes)
	n := &nodes[i]
	n.doubted = now
	if refused {
		n.Role, n.Reason = RoleUnknown, fmt.Sprintf("refused a write: %v", err)
	} else {
		n.State, n.Reason = StateDown, err.Error()
	}
	return nextView(prev, nodes)
}

// refusedWrite reports whether err is the answer of a server that refuses a write.
func refusedWrite(err error) bool {
	var pg interface{ SQLState() string }
	return errors.As(err, &pg) && pg.SQLState() == readOnlyViolation
}

// nextView makes the view that follows prev. The slice nodes already contains the newest
// observations. nextView changes the slice and keeps it.
func nextView(prev *View, nodes []Node) *View {
	v := &View{Version: prev.Version + 1, Nodes: nodes, Primary: -1, LastPrimary: -1, expected: prev.expected}
	v.Settled = everyNode(nodes, func(n *Node) bool { return n.State != StateUnknown })
	var tie bool
	v.SystemID, tie = electSystemID(prev.SystemID, prev.Told, nodes)
	v.decided = prev.decided || (v.Settled && v.SystemID != 0 && !tie)
	v.contested = v.Settled && tie && !v.decided
	if v.SystemID == prev.SystemID {
		v.Timeline, v.History, v.announced, v.firstTold = prev.Timeline, prev.History, prev.announced, prev.firstTold
		v.Abandoned = prev.Abandoned
	}
	v.Told = prev.Told.of(v.SystemID)
	for i := range nodes {
		v.addTimelines(&nodes[i])
	}
	for _, begun := range v.announced {
		v.History = v.History.With(begun)
	}
	if v.Timeline != prev.Timeline {
		v.firstTold = v.Told
	}
	// The cluster may give the number of an abandoned timeline to a new one. Such a number is no
	// longer listed as abandoned.
	if len(v.Abandoned) > 0 && v.Abandoned[0].Timeline <= v.Timeline {
		v.Abandoned = slices.DeleteFunc(slices.Clone(v.Abandoned), func(s wal.Switch) bool { return s.Timeline <= v.Timeline })
	}
	v.findAliases(prev)
	v.Split = v.findSplit()
	for i := range nodes {
		v.refuseNode(i)
	}
	v.choosePrimary(prev)
	for i := range nodes {
		nodes[i].Queued = nodes[i].Queued && !v.superseded(i)
	}
	v.chooseSettings(prev)
	return v
}

// everyNode reports whether is(n) is true for every node n.
func everyNode(nodes []Node, is func(*Node) bool) bool {
	for i := range nodes {
		if !is(&nodes[i]) {
			return false
		}
	}
	return true
}

// electSystemID returns the system identifier that most nodes reported in their last answer. So a
// wrong host that answers first does not exclude the right ones. In a tie, the identifier does not
// change. If no identifier ever had a majority, the result is the identifier of the first node that
// answered, which may be the wrong host.
//
// An identifier that companions report as replaced gets no votes. After a major upgrade, most nodes have
// last answered with it until they are cloned.
func electSystemID(now uint64, told Announcement, nodes []Node) (id uint64, tie bool) {
	if now != 0 && now == told.Replaces {
		now = told.SystemID
	}
	if everyNode(nodes, func(n *Node) bool { return n.SystemID == 0 || n.SystemID == now }) {
		return now, false
	}
	votes := map[uint64]int{}
	for i := range nodes {
		if id := nodes[i].SystemID; id != 0 && id != told.Replaces {
			votes[id]++
		}
	}
	best := now
	for i := range nodes {
		if id := nodes[i].SystemID; votes[id] > votes[best] {
			best = id
		}
	}
	for id, n := range votes {
		tie = tie || (id != best && n == votes[best])
	}
	return best, tie
}

// addTimelines adds to the view the timelines that a node knows. It also removes an earlier
// refusal. refuseNode then decides again whether to refuse the node.
func (v *View) addTimelines(n *Node) {
	// n.Timeline may come from a companion's report. That counts too.
	if n.Timeline >= n.highest {
		n.highest, n.highestRun = n.Timeline, n.timelineRun
	}
	if n.State == StateRefused {
		n.State, n.Reason = StateUp, ""
	}
	if n.State == StateUp && n.Role != RoleUnknown {
		n.Reason = ""
	}
	if n.SystemID == 0 || n.SystemID == v.SystemID {
		v.Timeline = max(v.Timeline, n.Timeline)
		v.History = v.History.Merge(n.history)
	}
}

// findSplit reports whether several nodes claim to be the primary of the highest timeline, and
// marks these nodes. PostgreSQL starts a new timeline with every promotion. So two primaries on one
// timeline are copies of one data directory, and both accept writes.
//
// A node that no longer answers keeps its claim. The claim ends when the node reports another
// role, nothing listens at its address, it is removed from the cluster, or a higher timeline
// appears.
func (v *View) findSplit() bool {
	var claims []int
	for i := range v.Nodes {
		n := &v.Nodes[i]
		silent := n.State == StateDown || n.Role == RoleUnknown
		claimed := (n.split && silent && !n.stopped) || (n.State == StateUp && n.Role == RolePrimary)
		n.split = false
		if claimed && n.Timeline == v.Timeline && v.member(n) && v.alias(i) < 0 && v.otherBranch(n) == "" {
			claims = append(claims, i)
		}
	}
	if len(claims) < 2 {
		return false
	}
	for _, i := range claims {
		v.Nodes[i].split = true
	}
	return true
}

// choosePrimary sets Primary and LastPrimary. refuseNode must have run for all nodes.
func (v *View) choosePrimary(prev *View) {
	if v.Split {
		return
	}
	if prev.LastPrimary >= 0 && prev.Timeline == v.Timeline && prev.SystemID == v.SystemID {
		v.LastPrimary = v.Index(prev.Nodes[prev.LastPrimary].Name)
	}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.State != StateUp || n.Role != RolePrimary {
			continue
		}
		v.LastPrimary = i
		if n.ReadOnly {
			n.Reason = "takes no writes: default_transaction_read_only is on"
			continue
		}
		v.Primary = i
	}
}

// chooseSettings takes the settings of the primary. If there is no primary, it takes those of the
// node that answered last.
func (v *View) chooseSettings(prev *View) {
	v.Settings = prev.Settings
	var newest time.Time
	for i := range v.Nodes {
		n := &v.Nodes[i]
		if n.State != StateUp || n.settings == (Settings{}) {
			continue
		}
		if i == v.Primary {
			v.Settings = n.settings
			return
		}
		if !n.SeenAt.Before(newest) {
			newest, v.Settings = n.SeenAt, n.settings
		}
	}
}
