package failover

import (
	"slices"

	"github.com/heliosdb/helios/wal"
)

// A new primary stays in the sync set until other standbys have all of its WAL. If it is lost before,
// the sync set asks for its answer. This file has the proof that replaces the answer: each commit
// that the primary has acknowledged is on at least one other node, and each older commit is before
// the start of its timeline. So the answers of all other nodes are enough, if one of them has the
// WAL up to that start.

// allButLastReady reports whether the answers are those of all nodes except the last ready primary, and
// whether that primary's commits had to wait for one of them.
func (s *State) allButLastReady(answers []Sealed) bool {
	commitsWaited := s.SyncSet.Need() != 0 && s.Settings.Mode == Semisync && s.Settings.MinReplicas >= 1
	if !commitsWaited || s.last().Forced {
		return false
	}
	lastReady := s.Ruler()
	return !slices.ContainsFunc(s.Members, func(m Member) bool {
		answered := slices.ContainsFunc(answers, func(a Sealed) bool { return a.Node == m.Name && a.Position.LSN != 0 })
		return !m.Witness && answered == (m.Name == lastReady)
	})
}

// withLastReadyExcused adds an entry for the last ready primary if the other answers make its answer
// unnecessary. The log of every release accepts an election with this entry.
func (s *State) withLastReadyExcused(answers []Sealed) []Sealed {
	if s.enoughSealed(answers) || !s.allButLastReady(answers) || s.furthest(answers).Position.Timeline < s.Timeline {
		return answers
	}
	return append(slices.Clone(answers), Sealed{Node: s.Ruler(), Position: wal.Position{Timeline: s.Origin, LSN: 1}, Err: "the other nodes have every acknowledged commit"})
}

// atStartOfTimeline is for a primary that was lost before any other node got WAL of its timeline. It
// has then acknowledged nothing, and a node with all WAL before the switch point has all of the
// timeline that counts. The result shows such nodes at the switch point. In all other cases the
// result is answers.
func (e *Engine) atStartOfTimeline(answers []Sealed) []Sealed {
	s := e.state
	parent := s.parentTimeline()
	if parent == 0 || !s.allButLastReady(answers) || s.furthest(answers).Position.Timeline >= s.Timeline {
		return answers
	}
	answers = slices.Clone(answers)
	for i, a := range answers {
		reachedFork := a.Position.Timeline == parent && a.Position.LSN >= s.SwitchLSN
		// The companion of an earlier release reports no Reign, and would use the timeline's number again.
		if reachedFork && !s.Astray(a.Reign, a.Position) && e.peer(a.Node).Reign != 0 {
			answers[i] = Sealed{
				Node: a.Node, Err: a.Err, Parent: parent,
				Position: wal.Position{Timeline: s.Timeline, LSN: s.SwitchLSN}, ReplayLSN: min(a.ReplayLSN, s.SwitchLSN),
			}
		}
	}
	return answers
}

// parentTimeline returns the timeline from which the current one branched off, if a primary was ready
// on it; otherwise 0.
func (s *State) parentTimeline() wal.Timeline {
	var before wal.Timeline
	for _, t := range s.History {
		switch {
		case t.Timeline == s.Timeline:
			if t.Forced || slices.ContainsFunc(t.Sealed, func(a Sealed) bool { return a.Position.Timeline > before }) {
				return 0
			}
			return before
		case t.Timeline != 0:
			before = t.Timeline
		}
	}
	return 0
}

// skipped returns the timeline that the elected node must leave out, because the node has no WAL of
// it; zero if there is none.
func (s *State) skipped() wal.Switch {
	if slices.ContainsFunc(s.last().Sealed, func(a Sealed) bool { return a.Node == s.Primary && a.Parent != 0 }) {
		return wal.Switch{Timeline: s.Timeline, LSN: s.SwitchLSN}
	}
	return wal.Switch{}
}
