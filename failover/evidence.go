package failover

import (
	"fmt"
	"slices"
	"time"

	"github.com/heliosdb/helios/wal"
)

// A Mark identifies the WAL of a node by its last bytes. Positions alone prove nothing: a primary
// that was put back to a snapshot writes other WAL at the same positions of the same timeline.
type Mark struct {
	Node     string       `json:"node"`
	Position wal.Position `json:"position"` // the node has flushed its WAL up to here
	Sum      uint32       `json:"sum"`      // checksum of the WAL just before Position; never 0
}

// evidence is what a node has shown the leader about the cluster's current timeline. It never
// decreases, so the leader notices a node that has lost WAL.
type evidence struct {
	mark     Mark    // the highest mark of the node
	replayed wal.LSN // the highest position that the node has replayed as a standby
}

// noteEvidence records what r shows about the current timeline. Only a standby that has followed a
// ready primary of this timeline can show something, and that primary itself while it serves.
func (e *Engine) noteEvidence(r Report) {
	s, shown := e.state, &e.peer(r.Node).shown
	onTimeline := r.SystemID == s.SystemID && r.Timeline == s.Timeline
	serves := r.Node == s.Primary && r.WantsLease && r.Term == e.term
	switch {
	case !onTimeline || !s.readyOnTimeline(r.Reign) || s.beganElsewhere(r.Timeline, r.Began):
		return
	case !r.Primary:
		shown.replayed = max(shown.replayed, r.ReplayLSN)
	case !serves || r.Lacks != "":
		return
	}
	if r.Mark.Sum != 0 && r.Mark.Position.Timeline == s.Timeline && r.Mark.Position.LSN > shown.mark.Position.LSN {
		shown.mark = Mark{Node: r.Node, Position: r.Mark.Position, Sum: r.Mark.Sum}
	}
}

// marksFor returns the marks that the node's WAL must contain. The last ready primary has written
// the current timeline, so it must have all marks. Another node that is elected must have the marks
// of the sealed nodes, as far as its WAL reaches: otherwise the nodes have different WAL.
func (e *Engine) marksFor(node string) []Mark {
	s := e.state
	last := s.last()
	if last == nil || (last.Forced && s.Phase != PhaseReady) {
		return nil
	}
	var marks []Mark
	for _, m := range s.Members {
		mark := e.peer(m.Name).shown.mark
		if mark.Sum == 0 || slices.ContainsFunc(marks, func(o Mark) bool { return o.Position == mark.Position && o.Sum == mark.Sum }) {
			continue
		}
		isElected := s.Phase == PhaseElected && node == s.Primary
		if node == s.Ruler() || (isElected && s.electedWith(mark)) {
			marks = append(marks, mark)
		}
	}
	return marks
}

// electedWith reports whether the election has counted on WAL that includes the mark.
func (s *State) electedWith(m Mark) bool {
	sealed := s.last().Sealed
	far := s.furthest(sealed)
	return far.Parent == 0 && far.Position.Timeline == m.Position.Timeline && slices.ContainsFunc(sealed, func(a Sealed) bool {
		return a.Node == m.Node && a.Position.Timeline == m.Position.Timeline && a.Position.LSN >= m.Position.LSN
	})
}

// listening reports whether nodes may still show WAL that this leader does not know. A node that has
// not reported gets a short time from the start of the leadership. A companion that is reading the
// WAL of its stopped server gets as long as a promotion.
func (e *Engine) listening() bool {
	return slices.ContainsFunc(e.postgresMembers(), func(m Member) bool {
		p := e.peer(m.Name)
		if p.heardAt.IsZero() {
			return !e.reached(e.ledSince.Add(e.silenceLimit()))
		}
		return p.Reading && e.heardRecently(m.Name) && !e.reached(p.readingSince.Add(e.state.Settings.PromoteBudget))
	})
}

// doubt returns why the answer of a sealed node says nothing about acknowledged commits, or "" if it
// counts. Such a node is elected only by force.
//
// The engine decides this, not [State.Apply]: all releases must apply a log in the same way.
func (e *Engine) doubt(a Sealed) string {
	s, p := e.state, e.peer(a.Node)
	switch {
	case p.SystemID != 0 && p.SystemID != s.SystemID:
		return "its data belongs to another cluster"
	case a.Node == s.Ruler() && p.Lacks != "":
		return p.Lacks
	case a.Position.LSN == 0, a.Node != s.Ruler() && s.Astray(a.Reign, a.Position):
		return "" // the election itself ignores such WAL
	case a.Node == s.Ruler() && !s.beganElsewhere(a.Position.Timeline, a.Began):
		has := a.Position
		if has.Timeline > s.Timeline && a.Began != 0 { // it was promoted once more, or restored to a point in time
			has = wal.Position{Timeline: s.Timeline, LSN: a.Began}
		}
		if need := e.requiredOfLastReady(a); has.Compare(need) < 0 {
			return fmt.Sprintf("it has WAL up to %s, but has written up to %s: its data was put back to an earlier state", has, need)
		}
	case s.Foreign(a.Reign, a.Position.Timeline, a.Began):
		return fmt.Sprintf("it is on a timeline %s that the cluster never began", a.Position.Timeline)
	case e.forksTooEarly(a):
		return fmt.Sprintf("it has begun timeline %s at %s, and lacks more WAL than max_failover_lag allows", a.Position.Timeline, a.Began)
	case p.Primary && p.Timeline == s.Timeline && a.Position.Timeline == s.Timeline && !s.electedSinceReady(a.Node):
		return "it was started as a primary without an election"
	}
	return ""
}

// requiredOfLastReady returns how far the WAL of the last ready primary must reach. The answer of a
// running server may be older than the reports of its standbys, so only its marks can show that it
// lacks their WAL. Standbys count with their replayed positions: flushed WAL may end in an
// incomplete record, which crash recovery drops.
func (e *Engine) requiredOfLastReady(a Sealed) wal.Position {
	s := e.state
	need := wal.Position{Timeline: s.Timeline, LSN: max(s.SwitchLSN, e.leastOwnWAL())}
	if a.ReplayLSN == 0 {
		for _, p := range e.peers {
			need.LSN = max(need.LSN, p.shown.replayed)
		}
	}
	return need
}

// vouching returns the answers that count towards the sync set. A standby that has lost WAL may have
// lost the only copy of a commit, so it counts only if one of the answers has that WAL.
func (e *Engine) vouching(answers []Sealed) []Sealed {
	far := e.state.furthest(answers).Position
	return slices.DeleteFunc(slices.Clone(answers), func(a Sealed) bool { return e.lostWAL(a.Node, far) })
}

// lostWAL reports whether the node, before the election, had replayed WAL that lies after p. The log has its answers in
// the elections since the last ready primary, so a new leader knows those too.
func (e *Engine) lostWAL(node string, p wal.Position) bool {
	s := e.state
	had := wal.Position{Timeline: s.Timeline, LSN: e.election.replayed[node]}
	for _, t := range s.sinceReady() {
		for _, a := range t.Sealed {
			if a.Node == node && a.Position.Timeline == s.Timeline && !s.Astray(a.Reign, a.Position) {
				had.LSN = max(had.LSN, a.ReplayLSN)
			}
		}
	}
	return had.LSN != 0 && p.Compare(had) < 0
}

// Foreign reports whether a node is on a timeline that no primary of the cluster has begun. A standby
// gets there if a server that was restored from a backup has written to the cluster's archive.
//
// epoch is the last epoch in which the node wrote or received WAL, and began is the switch point of
// timeline t in the node's history file. Each is 0 if it is not known.
func (s *State) Foreign(epoch Epoch, t wal.Timeline, began wal.LSN) bool {
	if t <= s.Timeline {
		return s.beganElsewhere(t, began)
	}
	// Only a node that was elected since the last ready primary can have begun a newer timeline.
	for _, tr := range slices.Backward(s.History) {
		if tr.Timeline != 0 {
			return true
		}
		if tr.To != "" && (epoch == 0 || tr.Epoch <= epoch) {
			return false
		}
	}
	return false
}

// beganElsewhere reports whether t has the number of the current timeline, but another switch point.
func (s *State) beganElsewhere(t wal.Timeline, began wal.LSN) bool {
	return t == s.Timeline && began != 0 && s.SwitchLSN != 0 && began != s.SwitchLSN
}

// readyOnTimeline reports whether the primary of the epoch was ready on the current timeline.
func (s *State) readyOnTimeline(epoch Epoch) bool {
	return slices.ContainsFunc(s.History, func(t Transition) bool {
		return t.Epoch == epoch && t.Timeline == s.Timeline && t.SwitchLSN == s.SwitchLSN
	})
}

// electedSinceReady reports whether the node was elected after the last ready primary.
func (s *State) electedSinceReady(node string) bool { return s.failures()[node] > 0 }

// forcedSinceReady reports whether the node was elected by force after the last ready primary. An operator has then
// accepted the loss of the commits that it lacks.
func (s *State) forcedSinceReady(node string) bool {
	return slices.ContainsFunc(s.sinceReady(), func(t Transition) bool { return t.To == node && t.Forced })
}

// sinceReady returns the transitions after that of the last ready primary, oldest first. Do not change them.
func (s *State) sinceReady() []Transition {
	first := len(s.History)
	for first > 0 && s.History[first-1].Timeline == 0 {
		first--
	}
	return s.History[first:]
}

// major returns the major version of the cluster's PostgreSQL; 0 if no node has reported it.
func (e *Engine) major() int {
	major := 0
	for _, p := range e.peers {
		if p.SystemID == e.state.SystemID {
			major = max(major, p.Major)
		}
	}
	return major
}

// obstacle returns why only an operator may choose the next primary, or "" if the engine may.
func (e *Engine) obstacle() string {
	s := e.state
	p := e.peer(s.Ruler())
	otherSystem := p.SystemID != 0 && p.SystemID != s.SystemID
	switch major := e.major(); {
	case s.last().Forced:
		return ""
	case otherSystem && major != 0 && p.Major > major:
		return fmt.Sprintf("%s has no failover: %s", s.Ruler(), Upgraded(major, p.Major))
	case e.conflict != "" && !e.reached(e.conflictAt.Add(conflictPause)):
		return e.conflict + ": the nodes have different WAL on one timeline; compare their data, and choose one with helios failover --force NODE"
	}
	return ""
}

// conflictPause is the time until the next election after an elected node has lacked the WAL of
// another one. The conflict ends only when an operator removes a node, and each election adds to the
// history.
const conflictPause = time.Minute

// Upgraded returns the text for operators about a data directory that pg_upgrade has made.
func Upgraded(from, to int) string {
	return fmt.Sprintf("its data was upgraded from PostgreSQL %d to %d, and the other nodes cannot follow it; "+
		"to keep the upgrade, stop all companions, remove their state directories, move the data of the other nodes away, and adopt this server as a new cluster; "+
		"to go back, put the old data directory in its place, and then use helios upgrade", from, to)
}
