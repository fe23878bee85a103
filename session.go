package helios

import (
	"fmt"
	"sync/atomic"

	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// A Session is a sequence of statements with a consistency guarantee: its reads see everything
// that the session has written before, and everything that its earlier reads have seen. This holds
// on every node and after a failover. If a failover has lost something that the session has seen,
// the next statement returns [ErrWriteLost].
//
// Put a session into a context with [WithSession] or [WithSessionID]. Statements without one
// belong to the session of the whole *sql.DB, which covers writes but not reads.
//
// The session records what a read has seen, if the read has the consistency level session or strong
// and does not name a node. It does so when the read has ended without an error: QueryRow ends with
// Scan, Query when the rows are closed. After a read on the primary, the session reads there until
// a replica has caught up.
//
// The zero Session is ready for use. A Session is safe for concurrent use and must not be copied.
type Session struct {
	seen atomic.Pointer[seenPosition] // what reads must see; nil if the session has seen nothing

	// Some writes have an unknown position, for example with lsn=lazy, after a lost answer, or on a
	// connection that the application uses directly. They are numbered from 1. As long as
	// locatedUpTo is less than unlocated, reads run on the primary and ask for its position.
	unlocated     atomic.Uint64 // number of the newest of these writes
	locatedUpTo   atomic.Uint64 // number of the newest write that the position in the field seen includes
	lastAcked     atomic.Uint64 // the last of them that was reported to the application as successful
	lastUnflushed atomic.Uint64 // the last of them that may have been committed without waiting for its flush
	lastOwn       atomic.Uint64 // the last of them that the session has made itself
	lent          atomic.Int64  // connections on which the application may be writing through pgx

	// onReplica contains the newest data that the session has read on replicas. The primary may not show
	// this data yet, because its commit still waits for standbys.
	onReplica lastSnapshot
}

// A seenPosition is what a session has seen on one timeline.
type seenPosition struct {
	systemID uint64
	timeline wal.Timeline
	lsn      atomic.Uint64 // upper bound of what the session has written or read; only grows
	written  atomic.Uint64 // upper bound of what it has written, as far as it is known; only grows

	// older is the position on an older timeline. It is nil if there is none, or if the newer timeline
	// is known to contain that position.
	older atomic.Pointer[seenPosition]
}

// NewSession returns a new session, which has seen nothing.
func NewSession() *Session { return &Session{} }

// Token returns the position that the session's reads must see, for example to pass it to another
// process. If the position of the last write is not known yet, the token covers only the earlier
// writes.
//
// A token has only one position, on the newest timeline. So a session that is created from a token
// cannot report what was lost on an older timeline. Only the original session reports the loss,
// usually before it writes on the new timeline.
func (s *Session) Token() Token {
	cur := s.seen.Load()
	if cur == nil {
		return Token{}
	}
	return Token{SystemID: cur.systemID, Timeline: cur.timeline, LSN: wal.LSN(cur.lsn.Load())}
}

// Advance makes later reads of the session see everything up to t. It never moves the session
// back: the newest timeline counts, and on it the greatest position.
func (s *Session) Advance(t Token) { s.advance(t, uint64(t.LSN)) }

// advance is like Advance. The parameter written is the end of the session's own writes, or 0 after
// a read.
func (s *Session) advance(t Token, written uint64) {
	if t.Timeline == 0 || t.LSN == 0 {
		return
	}
	for {
		cur := s.seen.Load()
		switch {
		case cur == nil || t.Timeline > cur.timeline || t.SystemID != cur.systemID:
			if s.seen.CompareAndSwap(cur, cur.successor(t, written)) {
				return
			}
		case t.Timeline < cur.timeline:
			return // only the newest timeline counts
		default:
			raise(&cur.lsn, uint64(t.LSN))
			raise(&cur.written, written)
			if s.seen.Load() == cur {
				return
			}
		}
	}
}

// wroteAtUnknownLSN records a successful write whose position is not known. If unflushed is
// true, the commit may not have waited for its flush.
func (s *Session) wroteAtUnknownLSN(unflushed bool) {
	raise(&s.lastAcked, s.mayHaveWritten(unflushed))
}

// mayHaveWritten records a write with an unknown outcome. It returns the number of the write.
func (s *Session) mayHaveWritten(unflushed bool) uint64 { return s.addUnlocated(unflushed, true) }

// mustSee records a successful write that was not made by the session, and whose position is not known.
// wait means that reads must wait for a primary if there is none.
func (s *Session) mustSee(unflushed, wait bool) {
	if n := s.addUnlocated(unflushed, false); wait {
		raise(&s.lastAcked, n)
	}
}

// addUnlocated records a write with an unknown position and returns its number. own means that the
// session has made the write itself.
func (s *Session) addUnlocated(unflushed, own bool) uint64 {
	for {
		n := s.unlocated.Load() + 1
		if own {
			raise(&s.lastOwn, n) // before unlocated, like lastUnflushed
		}
		if unflushed {
			// Change lastUnflushed before unlocated: a goroutine that sees write n in unlocated must
			// also see that this write may be unflushed.
			raise(&s.lastUnflushed, n)
		}
		if s.unlocated.CompareAndSwap(n-1, n) {
			return n
		}
	}
}

// readAtUnknownLSN records a read whose position is not known. The next read asks the primary, as
// after a write with an unknown outcome.
func (s *Session) readAtUnknownLSN() { s.addUnlocated(true, false) }

// advanceUnlocated makes later reads of the session see everything up to t. This position covers the
// writes with unknown positions so far. It reports whether the session has made one of them itself.
func (s *Session) advanceUnlocated(t Token) bool {
	if s.lastOwn.Load() <= s.locatedUpTo.Load() {
		s.advance(t, 0)
		return false
	}
	s.Advance(t)
	return true
}

// mayBeUnflushed reports whether a write with an unknown position may be after the flush position
// of the primary.
func (s *Session) mayBeUnflushed() bool { return s.lastUnflushed.Load() > s.locatedUpTo.Load() }

// unlocatedWrites returns the number of writes so far whose positions were not known, and whether
// some of these positions are still unknown.
func (s *Session) unlocatedWrites() (uint64, bool) {
	n := s.unlocated.Load()
	return n, n != s.locatedUpTo.Load() || s.lent.Load() > 0
}

// mustLocate reports whether the application knows that a write with an unknown position has
// succeeded. A read must then wait until a primary has reported the position. Otherwise a read need
// not wait: if there is no primary, it ignores the writes with unknown positions.
func (s *Session) mustLocate() bool {
	return s.lastAcked.Load() > s.locatedUpTo.Load() || s.lent.Load() > 0
}

// clone returns a copy of s, for calls that must not change s.
func (s *Session) clone() *Session {
	c := NewSession()
	if cur := s.seen.Load(); cur != nil {
		c.seen.Store(cur.clone())
	}
	c.unlocated.Store(s.unlocated.Load())
	c.lastAcked.Store(s.lastAcked.Load())
	c.locatedUpTo.Store(s.locatedUpTo.Load())
	c.lent.Store(s.lent.Load())
	return c
}

// takeBack records that the application has stopped using a connection through pgx.
func (s *Session) takeBack() {
	s.wroteAtUnknownLSN(true)
	s.lent.Add(-1)
}

// located records that the session's position covers the first n writes with an unknown position.
func (s *Session) located(n uint64) { raise(&s.locatedUpTo, n) }

// successor returns the position that replaces cur when the session has seen t, which is on a newer
// timeline. cur may be nil.
func (cur *seenPosition) successor(t Token, written uint64) *seenPosition {
	next := &seenPosition{systemID: t.SystemID, timeline: t.Timeline}
	next.lsn.Store(uint64(t.LSN))
	next.written.Store(written)
	if cur != nil && cur.systemID == t.SystemID {
		next.older.Store(cur)
	}
	return next
}

// clone returns a copy of cur.
func (cur *seenPosition) clone() *seenPosition {
	c := &seenPosition{systemID: cur.systemID, timeline: cur.timeline}
	c.lsn.Store(cur.lsn.Load())
	c.written.Store(cur.written.Load())
	c.older.Store(cur.older.Load())
	return c
}

// position returns the timeline and the upper bound of what the session has seen on it.
func (cur *seenPosition) position() wal.Position {
	return wal.Position{Timeline: cur.timeline, LSN: wal.LSN(cur.lsn.Load())}
}

// lostOlder returns a position on an older timeline that the timeline of cur does not contain, or
// nil if there is none. It removes the older positions once all of them are known to be contained.
func (cur *seenPosition) lostOlder(history wal.History) *seenPosition {
	first, undecided := cur.older.Load(), false
	for old := first; old != nil; old = old.older.Load() {
		switch history.Holds(old.position(), cur.timeline) {
		case wal.Lost:
			return old
		case wal.Undecided:
			undecided = true
		case wal.Kept:
		}
	}
	if first != nil && !undecided {
		cur.older.Store(nil)
	}
	return nil
}

// raise sets v to n if n is greater.
func raise(v *atomic.Uint64, n uint64) {
	for old := v.Load(); n > old; old = v.Load() {
		if v.CompareAndSwap(old, n) {
			return
		}
	}
}

// A lostPosition is a position that a newer timeline does not contain.
type lostPosition struct {
	at       wal.Position // the session had written or read up to this position
	next     wal.Switch   // the start of the timeline that does not contain it
	onlyRead bool         // whether the session has only read the lost data, and not written it
}

// lossOf describes a position that the current timeline does not contain. The argument written is the
// end of the session's own writes.
func lossOf(history wal.History, at wal.Position, written wal.LSN, now wal.Timeline) *lostPosition {
	kept := history.Holds(wal.Position{Timeline: at.Timeline, LSN: written}, now) == wal.Kept
	for _, s := range history {
		if s.Timeline > at.Timeline && s.Timeline <= now && at.LSN > s.LSN {
			return &lostPosition{at, s, kept}
		}
	}
	return &lostPosition{at: at, onlyRead: kept}
}

// error returns the ErrWriteLost for the application.
func (l *lostPosition) error() error {
	seen := "the session had written or read"
	if l.onlyRead {
		seen = "the session had read, but not written,"
	}
	return fmt.Errorf("%w; this statement was not executed: %s up to %s on timeline %s; timeline %s begins at %s",
		ErrWriteLost, seen, l.at.LSN, l.at.Timeline, l.next.Timeline, l.next.LSN)
}

// requiredLSN returns the position on the timeline of view that a read of the session must see. The
// verdict says whether this timeline contains everything that the session has seen. If it is
// wal.Lost, the caller must report the loss, which the third result describes. Only one call returns
// wal.Lost for the same loss.
// Afterwards the session continues with the part that was kept.
func (s *Session) requiredLSN(view *topology.View) (wal.LSN, wal.Verdict, *lostPosition) {
	cur := s.seen.Load()
	if cur == nil || cur.systemID != view.SystemID && cur.systemID != 0 && view.SystemID != 0 {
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
		return fork, s.dropLost(cur, wal.Position(next)), &lostPosition{at, next, wal.LSN(cur.written.Load()) <= fork}
	}
	if old := cur.lostOlder(view.History); old != nil {
		return at.LSN, s.dropLost(cur, at), lossOf(view.History, old.position(), wal.LSN(old.written.Load()), cur.timeline)
	}
	verdict, written := view.History.Holds(at, view.Timeline), wal.LSN(cur.written.Load())
	if verdict != wal.Lost {
		return at.LSN, verdict, nil
	}
	kept := wal.Position{Timeline: view.Timeline, LSN: at.LSN}
	for _, begin := range view.History {
		if begin.Timeline > at.Timeline {
			kept.LSN = min(kept.LSN, begin.LSN)
		}
	}
	return kept.LSN, s.dropLost(cur, kept), lossOf(view.History, at, written, view.Timeline)
}

// keptLSN returns the position on the timeline of view that a read must see so that it sees everything
// that s has seen and that the cluster still has.
func (s *Session) keptLSN(view *topology.View) wal.LSN {
	lsn, _, _ := s.requiredLSN(view)
	return lsn
}

// ahead reports whether the session has seen a newer timeline than view. This happens if another
// process has noticed a promotion earlier and has passed a token on. The nodes in view may then
// lack what the session has seen.
func (s *Session) ahead(view *topology.View) bool {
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

// dropLost makes the session forget what was lost, and continue from the given position. It returns
// wal.Lost to the one caller that must report the loss, and wal.Kept to all others.
func (s *Session) dropLost(cur *seenPosition, at wal.Position) wal.Verdict {
	if s.replaceSeen(cur, at, nil) {
		return wal.Lost
	}
	return wal.Kept
}

// replaceSeen replaces cur by the given position. The parameter older is the position on an older
// timeline, or nil. replaceSeen returns false if another goroutine has already replaced cur.
func (s *Session) replaceSeen(cur *seenPosition, at wal.Position, older *seenPosition) bool {
	next := &seenPosition{systemID: cur.systemID, timeline: at.Timeline}
	next.lsn.Store(uint64(at.LSN))
	next.written.Store(min(cur.written.Load(), uint64(at.LSN)))
	next.older.Store(older)
	if !s.seen.CompareAndSwap(cur, next) {
		return false
	}
	if cur.timeline == next.timeline {
		raise(&next.lsn, cur.lsn.Load()) // it may have grown in the meantime
		raise(&next.written, cur.written.Load())
	}
	return true
}
