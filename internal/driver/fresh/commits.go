package fresh

import (
	"sync"
	"sync/atomic"

	"github.com/heliosdb/helios/wal"
)

// Commits knows which position of the primary covers all acknowledged commits. The zero value is ready for use, and it is safe for
// concurrent use.
//
// That is usually the flush position. With synchronous_commit = off, a commit is acknowledged before its flush, and only the insert
// position covers it (RecordTransactionCommit in xact.c). Replicas get that position late, so it is asked for only in these cases:
//
//   - This process has made such a commit: see NoteUnflushed.
//   - It is the default of the server, or of a role, a database or a subscription. The primary finds that out if [Query.Defaults] is set.
//     Otherwise the answer assumes that no default is off, and the read's replica must confirm this: see [Defaults].
//
// A commit of another program that has set it to off for its own connection is not covered until it is flushed.
type Commits struct {
	unflushed      atomic.Uint64 // grows with each commit of this process that may not have waited for its flush
	defaultsDenied atomic.Bool   // whether the user must not read the defaults
	offByDefault   atomic.Bool   // whether the last reply with the defaults had one that is off

	mu       sync.Mutex
	covered  uint64       // guarded by mu; the value of unflushed that inserted covers
	inserted wal.Position // guarded by mu; the highest reply that was an insert position; later flush positions may be before it
}

// NoteUnflushed records a commit that may not have waited for its flush, before the application learns of it.
func (c *Commits) NoteUnflushed() { c.unflushed.Add(1) }

// NoteDenied records that the primary has refused to read the defaults.
func (c *Commits) NoteDenied() { c.defaultsDenied.Store(true) }

// A Query says what a position query must ask for.
type Query struct {
	Inserted bool // the insert position
	Defaults bool // the defaults, and the insert position if one of them is off

	unflushed uint64 // Commits.unflushed before the query
}

// Query returns the next position query. With withDefaults, its answer needs no confirmation by a replica.
func (c *Commits) Query(withDefaults, modeIsHidden bool) Query {
	c.mu.Lock()
	defer c.mu.Unlock()
	q := Query{unflushed: c.unflushed.Load()}
	q.Inserted = q.unflushed > c.covered || c.defaultsDenied.Load() || modeIsHidden
	q.Defaults = !q.Inserted && (withDefaults || c.offByDefault.Load())
	return q
}

// A Reply is what the primary has sent for a Query.
type Reply struct {
	wal.Position
	Inserted     bool // whether that is the insert position
	ByXID        bool // whether it is a transaction ID, which covers all commits too
	OffByDefault bool // with Query.Defaults: whether one of them is off
}

// An Answer is a position that covers the commits before its Query.
type Answer struct {
	wal.Position
	withAnyDefaults bool // false if that is so only if no default of synchronous_commit is off
}

// Answer returns what follows from the reply to q.
func (c *Commits) Answer(q Query, r Reply) Answer {
	if q.Defaults {
		c.offByDefault.Store(r.OffByDefault)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inserted.Timeline == r.Timeline {
		r.LSN = max(r.LSN, c.inserted.LSN)
	}
	if r.Inserted {
		c.inserted = r.Position
		c.covered = max(c.covered, q.unflushed)
	}
	return Answer{r.Position, q.Defaults || r.Inserted || r.ByXID}
}

// Defaults keeps [Evidence.DefaultsLSN] for one replica. A new default of synchronous_commit is a commit like any other. So if the
// replica has replayed the primary's answer and has no default that is off, the primary had none either. It is safe for concurrent use.
type Defaults struct{ lsn atomic.Uint64 }

// LSN returns a position at which no default was off; 0 if none is known.
func (d *Defaults) LSN() wal.LSN { return wal.LSN(d.lsn.Load()) }

// Forget voids what is known.
func (d *Defaults) Forget() { d.lsn.Store(0) }

// Note takes what the replica has told about the defaults after its position. With oneSnapshot, that query has seen an
// older state than the position before it.
func (d *Defaults) Note(e Evidence, anyIsOff, oneSnapshot bool) {
	switch {
	case anyIsOff:
		d.Forget()
	case !oneSnapshot && e.Timeline != 0:
		for old := d.lsn.Load(); old < uint64(e.ReplayLSN) && !d.lsn.CompareAndSwap(old, uint64(e.ReplayLSN)); {
			old = d.lsn.Load()
		}
	}
}
