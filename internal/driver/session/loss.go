package session

import (
	"errors"
	"fmt"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// A Loss is a position that a newer timeline does not contain.
type Loss struct {
	at       wal.Position // the session had written or read up to this position
	next     wal.Switch   // the start of the timeline that does not contain it
	OnlyRead bool         // whether the session has only read the lost data, and not written it
	Shown    bool         // whether a replica may have shown the lost data
}

// loss describes that the timeline now does not contain cur.
func (cur *seenPosition) loss(view *topology.View, now wal.Timeline) *Loss {
	holds := func(lsn wal.LSN) wal.Verdict {
		return view.History.Holds(wal.Position{Timeline: cur.timeline, LSN: lsn}, now)
	}
	read, _ := cur.replicas.unproven(view)
	l := &Loss{at: cur.position(), OnlyRead: holds(wal.LSN(cur.written.Load())) == wal.Kept, Shown: holds(read) == wal.Lost}
	for _, s := range view.History {
		if s.Timeline > l.at.Timeline && s.Timeline <= now && l.at.LSN > s.LSN {
			l.next = s
			break
		}
	}
	return l
}

// Timeline returns the timeline of the lost position.
func (l *Loss) Timeline() wal.Timeline { return l.at.Timeline }

// ErrOnlyRead is part of the ErrWriteLost of a session that has lost none of its own writes.
var ErrOnlyRead = errors.New("the session had read, but not written,")

var errMayHaveWritten = errors.New("the session had written or read")

// Err returns the ErrWriteLost for the application.
func (l *Loss) Err() error {
	seen := errMayHaveWritten
	if l.OnlyRead {
		seen = ErrOnlyRead
	}
	return fmt.Errorf("%w; this statement was not executed: %w up to %s on timeline %s; timeline %s begins at %s",
		fault.ErrWriteLost, seen, l.at.LSN, l.at.Timeline, l.next.Timeline, l.next.LSN)
}

// RequiredLSN returns the position on the timeline of view that a read of the session must see. The
// kept says whether this timeline contains everything that the session has seen. If it is
// wal.Lost, the caller must report the loss, which the third result describes. Only one call returns
// wal.Lost for the same loss.
// Afterwards the session continues with the part that was kept.
func (s *State) RequiredLSN(view *topology.View) (wal.LSN, wal.Verdict, *Loss) {
	cur := s.seen.Load()
	if cur == nil || (cur.systemID != view.SystemID && cur.systemID != 0 && view.SystemID != 0) {
		return 0, wal.Kept, nil // the session has seen nothing of this cluster
	}
	at := cur.position()
	if cur.timeline == view.Timeline && cur.older.Load() == nil {
		return at.LSN, wal.Kept, nil
	}
	if fork, gone := abandoned(view, cur.timeline); gone {
		if at.LSN <= fork {
			s.replaceSeen(cur, wal.Position{Timeline: view.Timeline, LSN: at.LSN}, cur.older.Load())
			return at.LSN, wal.Kept, nil
		}
		next := wal.Switch{Timeline: view.Timeline, LSN: fork}
		return fork, s.dropLost(cur, wal.Position(next)), &Loss{at: at, next: next, OnlyRead: wal.LSN(cur.written.Load()) <= fork}
	}
	if old := cur.lostOlder(view); old != nil {
		return at.LSN, s.dropLost(cur, at), old.loss(view, cur.timeline)
	}
	switch kept := view.History.Holds(cur.atRisk(view), view.Timeline); {
	case kept == wal.Kept && view.History.Holds(at, view.Timeline) == wal.Lost: // replicas have shown it on the new timeline
		s.advance(Token{SystemID: cur.systemID, Timeline: view.Timeline, LSN: at.LSN}, 0)
		return s.RequiredLSN(view)
	case kept != wal.Lost:
		return at.LSN, kept, nil
	}
	kept := wal.Position{Timeline: view.Timeline, LSN: at.LSN}
	for _, begin := range view.History {
		if begin.Timeline > at.Timeline {
			kept.LSN = min(kept.LSN, begin.LSN)
		}
	}
	return kept.LSN, s.dropLost(cur, kept), cur.loss(view, view.Timeline)
}

// KeptLSN returns the position on the timeline of view that a read must see so that it sees everything
// that s has seen and that the cluster still has.
func (s *State) KeptLSN(view *topology.View) wal.LSN {
	lsn, _, _ := s.RequiredLSN(view)
	return lsn
}

// Ahead reports whether the session has seen a newer timeline than view. This happens if another
// process has noticed a promotion earlier and has passed a token on. The nodes in view may then
// lack what the session has seen.
func (s *State) Ahead(view *topology.View) bool {
	cur := s.seen.Load()
	return cur != nil && cur.timeline > view.Timeline && cur.validIn(view)
}

// validIn reports whether cur belongs to the cluster of view, on a timeline that was not given up.
func (cur *seenPosition) validIn(view *topology.View) bool {
	_, gone := abandoned(view, cur.timeline)
	return cur.systemID == view.SystemID && !gone
}

// abandoned reports whether the cluster has given up timeline t, which is newer than the timeline
// of view. fork is the position up to which both timelines are equal.
func abandoned(view *topology.View, t wal.Timeline) (fork wal.LSN, gone bool) {
	if t <= view.Timeline {
		return 0, false
	}
	if _, gone = view.Abandoned.Begin(t); !gone {
		return 0, false
	}
	fork = view.Abandoned[0].LSN
	for _, s := range view.Abandoned {
		if s.Timeline <= t {
			fork = min(fork, s.LSN)
		}
	}
	return fork, true
}

// dropLost replaces cur, a WAL position that a failover has lost, with the position at. It returns
// wal.Lost to the one caller that must report the loss, and wal.Kept to all others.
func (s *State) dropLost(cur *seenPosition, at wal.Position) wal.Verdict {
	if s.replaceSeen(cur, at, nil) {
		return wal.Lost
	}
	return wal.Kept
}

// replaceSeen replaces cur by the given position. The parameter older is the position on an older
// timeline, or nil. replaceSeen returns false if another goroutine has already replaced cur.
func (s *State) replaceSeen(cur *seenPosition, at wal.Position, older *seenPosition) bool {
	next := &seenPosition{systemID: cur.systemID, timeline: at.Timeline}
	next.lsn.Store(uint64(at.LSN))
	next.certain.Store(uint64(at.LSN))
	next.written.Store(min(cur.written.Load(), uint64(at.LSN)))
	next.older.Store(older)
	if !s.seen.CompareAndSwap(cur, next) {
		return false
	}
	if cur.timeline == next.timeline {
		Raise(&next.lsn, cur.lsn.Load()) // it may have grown in the meantime
		Raise(&next.certain, next.lsn.Load())
		Raise(&next.written, cur.written.Load())
	}
	return true
}
