package tracker

import (
	"encoding/binary"
	"slices"
	"strings"

	"github.com/heliosdb/helios/wal"
)

// Buckets is the number of positions that are kept. Files that share a bucket only make each other's reads wait.
const Buckets = 1 << bucketBits

const bucketBits = 12

// A Bucket stands for some files of tables.
type Bucket uint16

// BucketOf returns the bucket of the file with a relfilenode in a database. It is part of the protocol.
func BucketOf(database, file uint32) Bucket {
	return Bucket((uint64(database)<<32 | uint64(file)) * 0x9E3779B97F4A7C15 >> (64 - bucketBits))
}

// Limits of the memory for open transactions. Beyond them, all of these count for all tables.
const (
	maxOpen   = 1 << 16 // transactions and subtransactions
	maxScopes = 1 << 20 // their scopes together
)

// A scope says for which reads a change counts: a Bucket, or one of the scopes of floors.
type scope uint16

// firstUserFile is the first relfilenode that initdb does not assign (FirstNormalObjectId in transam.h).
const firstUserFile = 16384

const sharedDependencies = 1214 // pg_shdepend

// sideCatalogs matter only to reads of unknown tables: to those that name them, to EXPLAIN, and to some functions (readAnyTable in
// package router). Until a catalog is rewritten, the number of its file is its OID.
var sideCatalogs = []uint32{
	2613, 2995, // pg_largeobject and pg_largeobject_metadata
	2619, 2840, 3429, 3430, // pg_statistic and pg_statistic_ext_data, each with its TOAST table
	sharedDependencies, // it has a row for each new table or large object of any database
}

// tables follows the records of one history of the WAL, without a gap. It does no I/O.
type tables struct {
	floors floors
	last   [Buckets]wal.LSN

	open     map[uint32][]scope // by ID: what a transaction or subtransaction has written, sorted
	scopes   int                // the sum of their lengths
	horizon  uint32             // all records of the transactions from this ID on were seen; 0 if that is known of none
	previous [2]uint32          // the ID and the scope that were noted last
}

// newTables returns the tables for the WAL from start on.
func newTables(start wal.LSN) *tables {
	t := &tables{open: map[uint32][]scope{}}
	t.floors.raise(allDatabases, start)
	return t
}

// ready reports whether new commits can count for their own tables only.
func (t *tables) ready() bool { return t.horizon != 0 }

// Operations, in the upper bits of wal.Record.Info (heapam_xlog.h, standbydefs.h). They are the same in PostgreSQL 13 to 19.
const (
	operationBits = 0x70

	heapInsert      = 0x00
	heapDelete      = 0x10
	heapUpdate      = 0x20
	heapHotUpdate   = 0x40
	heapMultiInsert = 0x50 // of Heap2
	standbyRunning  = 0x10
)

// add takes the next record. Locks of rows, pruning and images for hints carry the ID of a transaction too, but change no row.
// Indexes and TOAST change only together with their table.
func (t *tables) add(r *wal.Record) {
	switch op := r.Info & operationBits; {
	case changesRows(r.Manager, op):
		t.wrote(r, scopeOfRows(r))
	case r.Manager == wal.ManagerGeneric: // as of a vector index; drivers track no table with another access method than heap
		t.wrote(r, unknownTables)
	case strings.HasPrefix(r.Operation(), "UNKNOWN"):
		t.wrote(r, allDatabases)
	case r.Manager == wal.ManagerTransaction:
		t.ended(r)
	case r.Manager == wal.ManagerStandby && op == standbyRunning:
		t.running(r.Main)
	}
}

func changesRows(m wal.Manager, op uint8) bool {
	if m == wal.ManagerHeap {
		return op == heapInsert || op == heapDelete || op == heapUpdate || op == heapHotUpdate
	}
	return m == wal.ManagerHeap2 && op == heapMultiInsert
}

// scopeOfRows returns the scope of the table whose rows r changes. Built-in functions read catalogs without naming them.
func scopeOfRows(r *wal.Record) scope {
	blocks := r.Blocks()
	if len(blocks) == 0 {
		return allDatabases
	}
	switch file := blocks[0].File; {
	case file.Number >= firstUserFile:
		return scope(BucketOf(file.Database, file.Number))
	case slices.Contains(sideCatalogs, file.Number):
		return unknownTables
	default:
		return databaseScope(file.Database)
	}
}

// wrote notes a change by the transaction of r.
func (t *tables) wrote(r *wal.Record, s scope) {
	if r.XID == 0 {
		t.floors.raise(max(s, allDatabases), r.End) // no commit follows, so rows of a table count at once, and for all
		return
	}
	if t.previous == [2]uint32{r.XID, uint32(s)} {
		return
	}
	if len(t.open) == maxOpen || t.scopes == maxScopes {
		t.open, t.scopes, t.horizon = map[uint32][]scope{}, 0, 0
	}
	t.previous = [2]uint32{r.XID, uint32(s)}
	if i, found := slices.BinarySearch(t.open[r.XID], s); !found {
		t.open[r.XID] = slices.Insert(t.open[r.XID], i, s)
		t.scopes++
	}
}

// ended handles the records of the manager Transaction. A commit lists the subtransactions that were not rolled back.
func (t *tables) ended(r *wal.Record) {
	end, ok := r.TransactionEnd()
	if !ok {
		if r.IsCommit() {
			t.floors.raise(allDatabases, r.End)
		}
		return
	}
	if end.Committed && (!t.ready() || precedes(end.XID, t.horizon)) {
		t.floors.raise(allDatabases, r.End)
	}
	changedRows := t.close(end.XID, end.Committed, r.End)
	for xid := range end.Subtransactions() {
		changedRows = t.close(xid, end.Committed, r.End) || changedRows
	}
	if end.Invalidates {
		t.invalidated(&end, changedRows, r.End)
	}
}

// invalidated handles a commit with invalidation messages. They are the only sign of DDL if its catalogs were rewritten, because
// these then look like tables. DDL changes rows. Without that, the commit is one of ANALYZE, or of a VACUUM that has shortened a table.
func (t *tables) invalidated(end *wal.TransactionEnd, changedRows bool, at wal.LSN) {
	t.floors.raise(unknownTables, at)
	for m := range end.Invalidations() {
		if changedRows && m.SnapshotOf != sharedDependencies {
			t.floors.raise(databaseScope(m.Database), at)
		}
	}
}

// close ends a transaction or subtransaction. It reports whether that has changed rows outside of sideCatalogs.
func (t *tables) close(xid uint32, committed bool, at wal.LSN) (changedRows bool) {
	written := t.open[xid]
	for _, s := range written {
		switch {
		case !committed:
		case s < Buckets:
			t.last[s] = at
		default:
			t.floors.raise(s, at)
		}
	}
	t.scopes -= len(written)
	delete(t.open, xid)
	t.previous = [2]uint32{}
	return len(written) > 0 && written[0] != unknownTables
}

// running reads an xl_running_xacts (standbydefs.h). The server writes one every 15 s and with each checkpoint, and assigns
// no ID meanwhile (LogStandbySnapshot in standby.c). So all records of its next ID follow it. Transactions before
// its oldest one have ended, after a crash without a record.
func (t *tables) running(main []byte) {
	const head = 24
	if len(main) < head {
		return
	}
	field := func(at int) uint32 { return binary.LittleEndian.Uint32(main[at:]) }
	if uint64(len(main)) != head+4*(uint64(field(0))+uint64(field(4))) {
		return
	}
	switch next, oldest := field(12), field(16); {
	case !t.ready():
		t.horizon = next
	case precedes(t.horizon, oldest): // so that it stays comparable when the IDs wrap around
		t.horizon = oldest
	}
	for xid := range t.open {
		if precedes(xid, t.horizon) {
			t.close(xid, false, 0)
		}
	}
}

// precedes compares transaction IDs (TransactionIdPrecedes in transam.c).
func precedes(a, b uint32) bool { return int32(a-b) < 0 }
