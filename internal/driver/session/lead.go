package session

import (
	"sync"

	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/wal"
)

// A lead is the newest position of a session that is one byte beyond the replay position of a replica,
// see pool.Sight. It means that the replica may have shown the record that it was replaying. Another
// replica with the same replay position may not show that record. But a server never shows less than it
// has shown, so the session can go on reading there.
//
// WAL records end at multiples of 4 or 8 (MAXALIGN in xlog.c), so only such positions are odd.
type lead struct {
	mu         sync.Mutex
	at         wal.Position // guarded by mu
	generation uint64       // guarded by mu; of the one replica that has shown at; 0 if it is not known, or if there are several
}

// note records that the replica with the given generation has shown t. The generation is 0 if it is not known.
func (l *lead) note(t Token, generation uint64) {
	if t.LSN%2 == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch at := (wal.Position{Timeline: t.Timeline, LSN: t.LSN}); {
	case at.Compare(l.at) > 0:
		l.at, l.generation = at, generation
	case at == l.at && generation != l.generation:
		l.generation = 0
	}
}

// SawOn is like SawWrite, for a read on the node with the given generation, see nodes.Node.Generation.
func (s *State) SawOn(t Token, generation uint64) {
	s.lead.note(t, generation)
	s.advance(t, 0)
	s.byTable.wrote(router.Tables{}, uint64(t.LSN))
}

// ShownBy returns the generation of a replica for which the session needs one byte less than at, because this
// replica has shown the session the rest. It returns 0 if there is none.
func (s *State) ShownBy(at wal.Position) uint64 {
	s.lead.mu.Lock()
	defer s.lead.mu.Unlock()
	if at != s.lead.at {
		return 0
	}
	return s.lead.generation
}
