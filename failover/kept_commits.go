package failover

import (
	"slices"

	"github.com/heliosdb/helios/wal"
)

// KeptSince returns the oldest timeline of which the last ready primary has all acknowledged commits. Commits
// with synchronous_commit = off or local do not count. The result is 0 if there is no such timeline.
func (s *State) KeptSince() wal.Timeline {
	var since wal.Timeline
	lossy := false // whether a transition after the current one may have lost commits
	for _, t := range slices.Backward(s.History) {
		if t.Timeline != 0 {
			if lossy {
				if t.Timeline >= since { // the same number was used again, or the timeline was continued
					return since + 1
				}
				break
			}
			since = t.Timeline
		}
		lossy = lossy || (since != 0 && t.To != "" && !t.Lossless)
	}
	return since
}

// Acknowledged returns a position on Timeline that is after all acknowledged commits, while a node is
// promoted that has them. Otherwise it returns 0.
func (s *State) Acknowledged() wal.LSN {
	if s.Phase != PhaseElected {
		return 0
	}
	for _, t := range slices.Backward(s.History) {
		if t.Timeline != 0 {
			break
		}
		if t.To != "" && !t.Lossless {
			return 0
		}
	}
	if far := s.furthest(s.last().Sealed).Position; far.Timeline == s.Timeline && s.Primary != s.Ruler() {
		return far.LSN
	}
	return 0
}
