package session

import (
	"sync"
	"time"

	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// A standby does not tell the timeline of its position, so a read there is recorded with the last known one. The
// standby may already have followed a new primary. That shows later: a standby that has replayed WAL beyond a switch
// point cannot follow the new timeline before it is rewound and restarted (rescanLatestTimeLine in xlogrecovery.c). So
// all that a server has shown since its start belongs to the timeline that it is on.

// replicaReads has the positions that replicas have shown to a session under one timeline.
type replicaReads struct {
	mu      sync.Mutex
	highest [4]replicaRead // guarded by mu
	others  wal.LSN        // guarded by mu; the highest position that has lost its place in highest
}

// A replicaRead is the highest position that one server has shown.
type replicaRead struct {
	started int64 // start time of the server in Unix microseconds
	lsn     wal.LSN
}

// add records a read. It takes the place of the lowest position if its server is new.
func (r *replicaReads) add(read replicaRead) {
	r.mu.Lock()
	defer r.mu.Unlock()
	lowest := &r.highest[0]
	for i := range r.highest {
		switch known := &r.highest[i]; {
		case known.started == read.started:
			known.lsn = max(known.lsn, read.lsn)
			return
		case known.lsn < lowest.lsn:
			lowest = known
		}
	}
	r.others, *lowest = max(r.others, lowest.lsn), read
}

// unproven returns the highest position that is not known to be on the timeline of view. awaited is the highest one
// whose server may still prove that.
func (r *replicaReads) unproven(view *topology.View) (highest, awaited wal.LSN) {
	r.mu.Lock()
	defer r.mu.Unlock()
	highest = r.others
	for _, read := range r.highest {
		switch server := startedAt(view, read.started); {
		case server == nil:
			highest = max(highest, read.lsn)
		case !server.OnTimeline(view.Timeline):
			highest, awaited = max(highest, read.lsn), max(awaited, read.lsn)
		}
	}
	return highest, awaited
}

// copyTo makes other a copy of r. No other goroutine must use other.
func (r *replicaReads) copyTo(other *replicaReads) {
	r.mu.Lock()
	defer r.mu.Unlock()
	other.highest, other.others = r.highest, r.others
}

// startedAt returns the node whose server has the start time; nil if there is none, or if it is refused.
func startedAt(view *topology.View, started int64) *topology.Node {
	for i := range view.Nodes {
		if n := &view.Nodes[i]; !n.StartedAt.IsZero() && n.StartedAt.UnixMicro() == started && n.State != topology.StateRefused {
			return n
		}
	}
	return nil
}

// SawOnReplica is like SawOn, for a standby with the given start time. The timeline of t is the last known one.
func (s *State) SawOnReplica(t Token, generation uint64, started time.Time) {
	s.lead.note(t, generation)
	s.raise(t, func(cur *seenPosition) { cur.replicas.add(replicaRead{started.UnixMicro(), t.LSN}) })
	s.byTable.wrote(router.Tables{}, uint64(t.LSN))
}

// AwaitsReplica reports whether the session has read beyond a switch point on a replica that has not told yet whether
// it follows the timeline of view.
func (s *State) AwaitsReplica(view *topology.View) bool {
	for cur := s.seen.Load(); cur != nil; cur = cur.older.Load() {
		if cur.timeline >= view.Timeline {
			continue
		}
		if _, awaited := cur.replicas.unproven(view); view.History.Holds(wal.Position{Timeline: cur.timeline, LSN: awaited}, view.Timeline) == wal.Lost {
			return true
		}
	}
	return false
}

// atRisk is like position, but leaves out the reads that are known to belong to the newer timeline of view.
func (cur *seenPosition) atRisk(view *topology.View) wal.Position {
	if cur.timeline >= view.Timeline {
		return cur.position()
	}
	read, _ := cur.replicas.unproven(view)
	return wal.Position{Timeline: cur.timeline, LSN: max(read, wal.LSN(cur.certain.Load()))}
}
