package failover

import (
	"slices"

	"github.com/heliosdb/helios/wal"
)

// A standby may be slow to flush the WAL that its relay has received ([Sealed].Buffered). In async, that WAL may have the
// only copy of acknowledged commits. So the election counts it, and the elected node takes it before its promotion.
//
// The WAL is only in memory. So it proves nothing in the log, and [State.Apply] does not look at it.

// buffered returns the end of the WAL that the node must take from relays if it is elected with these answers. The result
// is zero if no relay has more than the furthest node.
//
// It is also zero for a node that has failed to take over: a relay that does not deliver must not block every election.
func (s *State) buffered(node string, sealed []Sealed) wal.Position {
	mayLose := s.isUnforcedAsync() && node != s.Ruler()
	far := s.furthest(sealed).Position
	if !mayLose || s.failures()[node] > 0 || far.Timeline != s.Timeline {
		return wal.Position{}
	}
	var end wal.Position
	for _, a := range sealed {
		if s.buffers(a) && a.Buffered.LSN > max(far.LSN, end.LSN) {
			end = a.Buffered
		}
	}
	return end
}

// buffers reports whether the node's relay has buffered WAL of the cluster's timeline.
func (s *State) buffers(a Sealed) bool {
	return a.Buffered.Timeline == s.Timeline && !s.Astray(a.Reign, a.Buffered)
}

// reach returns where the WAL of the node ends before its promotion, if it is elected with these answers.
func (s *State) reach(node string, sealed []Sealed) wal.Position {
	if end := s.buffered(node, sealed); end.LSN != 0 {
		return end
	}
	return s.furthest(sealed).Position
}

// toFetch returns the WAL that the elected node needs before its promotion, and the other members that have it.
func (s *State) toFetch() (until wal.Position, from []Member) {
	sealed := s.last().Sealed
	until = s.buffered(s.Primary, sealed)
	if until.LSN == 0 {
		return s.Until, s.fetchSources()
	}
	for _, m := range s.Members {
		hasAll := func(a Sealed) bool { return a.Node == m.Name && s.buffers(a) && a.Buffered == until }
		if m.Name != s.Primary && slices.ContainsFunc(sealed, hasAll) {
			from = append(from, m)
		}
	}
	return until, from
}
