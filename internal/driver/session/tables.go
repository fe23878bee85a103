package session

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/wal"
)

// buckets is the number of positions that a ByTable keeps. Tables whose OIDs differ by a multiple share one.
const buckets = 4093

// ByTable has the position of a session's last write for each table. The zero value is ready for use.
//
// A position only needs to be an upper bound. So it may be one of an older timeline: readers take the lower of it
// and the session's own position.
type ByTable struct {
	mu        sync.Mutex
	open      []*bucket // guarded by mu; those with a write whose position is not known
	located   uint64    // guarded by mu; the highest first argument of locate
	locatedAt uint64    // guarded by mu; the position that covers it

	// culprit is the statement because of which the last write counted for all tables; nil if it is not known.
	culprit atomic.Pointer[router.Statement]

	// These come last, because the garbage collector scans a value up to its last pointer.
	all    bucket // for writes that may affect every table
	tables [buckets]bucket
}

type bucket struct {
	lsn       atomic.Uint64
	unlocated atomic.Uint64 // number of the last write whose position was not known at first; written under mu
	open      bool          // guarded by mu
}

// each calls f for the buckets that a write of the tables affects. b may be nil.
func (b *ByTable) each(tables router.Tables, f func(*bucket)) {
	switch {
	case b == nil:
	case tables.Generation == 0:
		f(&b.all)
		if b.culprit.Load() != nil {
			b.culprit.Store(nil)
		}
	default:
		for _, oid := range tables.OIDs {
			f(&b.tables[oid%buckets])
		}
	}
}

// wrote records a write with its position.
func (b *ByTable) wrote(tables router.Tables, lsn uint64) {
	b.each(tables, func(s *bucket) { Raise(&s.lsn, lsn) })
}

// wroteUnlocated records a write with the number n, whose position is not known.
func (b *ByTable) wroteUnlocated(tables router.Tables, n uint64) {
	b.each(tables, func(s *bucket) {
		if s.unlocated.Load() < n {
			b.await(s, n)
		}
	})
}

// await makes s get the position that covers the number n.
func (b *ByTable) await(s *bucket, n uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if n <= b.located { // the answer was faster than this call
		Raise(&s.lsn, b.locatedAt)
		return
	}
	if Raise(&s.unlocated, n); !s.open {
		s.open, b.open = true, append(b.open, s)
	}
}

// locate records that lsn covers the writes up to the number n.
func (b *ByTable) locate(n, lsn uint64) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if n <= b.located {
		return
	}
	b.located, b.locatedAt = n, max(b.locatedAt, lsn)
	b.open = slices.DeleteFunc(b.open, func(s *bucket) bool {
		Raise(&s.lsn, lsn)
		s.open = s.unlocated.Load() > n
		return !s.open
	})
}

// clone returns a copy of b, which may be nil.
func (b *ByTable) clone() *ByTable {
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	c := &ByTable{located: b.located, locatedAt: b.locatedAt}
	copySlot := func(to, from *bucket) {
		to.lsn.Store(from.lsn.Load())
		to.unlocated.Store(from.unlocated.Load())
		to.open = from.open
		if to.open {
			c.open = append(c.open, to)
		}
	}
	copySlot(&c.all, &b.all)
	for i := range b.tables {
		copySlot(&c.tables[i], &b.tables[i])
	}
	return c
}

// TrackTables makes the session keep its positions by table too. It must be called before the session is used.
func (s *State) TrackTables() { s.byTable = new(ByTable) }

// Affecting returns an upper bound of the writes that can affect the tables, and whether there are also some
// with an unknown position. Call it before RequiredLSN. The session must track tables.
func (s *State) Affecting(tables router.Tables) (lsn wal.LSN, unlocated bool) {
	b, located := s.byTable, s.locatedUpTo.Load() // first, because Located changes it last
	most, last := b.all.lsn.Load(), b.all.unlocated.Load()
	for _, oid := range tables.OIDs {
		t := &b.tables[oid%buckets]
		most, last = max(most, t.lsn.Load()), max(last, t.unlocated.Load())
	}
	return wal.LSN(most), last > located || s.HasOpenWrite()
}

// CountFor makes all writes so far count for the given tables too.
func (s *State) CountFor(tables router.Tables) {
	s.byTable.wroteUnlocated(tables, s.unlocated.Load())
	s.byTable.wrote(tables, uint64(s.Token().LSN))
}

// Blame notes the statement because of which a write was just recorded for all tables. The session must track tables.
func (s *State) Blame(culprit *router.Statement) { s.byTable.culprit.Store(culprit) }

// LastAffecting returns that of the tables which was written last, and a position after that write. It returns 0 and the argument
// of Blame, if any, if a write that counts for all tables came later. The session must track tables.
func (s *State) LastAffecting(tables router.Tables) (table uint32, written wal.LSN, culprit *router.Statement) {
	b, located := s.byTable, s.locatedUpTo.Load()
	at := func(of *bucket) uint64 {
		if of.unlocated.Load() > located {
			return math.MaxUint64
		}
		return of.lsn.Load()
	}
	last := at(&b.all)
	for _, oid := range tables.OIDs {
		if lsn := at(&b.tables[oid%buckets]); lsn > last {
			table, last = oid, lsn
		}
	}
	if table == 0 {
		return 0, 0, b.culprit.Load()
	}
	return table, wal.LSN(last), nil
}
