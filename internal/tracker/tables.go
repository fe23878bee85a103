package tracker

import (
	"encoding/binary"
	"maps"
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

// Limits of the memory for open transactions.
const (
	maxOpen    = 1 << 16 // transactions and subtransactions; beyond that, all of them count for all tables
	maxWritten = 64      // buckets of one of them; beyond that, it counts for all tables
)

// allBuckets stands for all tables in the buckets of a transaction.
const allBuckets Bucket = Buckets

// firstUserFile is the first relfilenode that initdb does not assign (FirstNormalObjectId in transam.h).
const firstUserFile = 16384

// tables follows the records of one history of the WAL, without a gap. It does no I/O.
type tables struct {
	floor wal.LSN
	last  [Buckets]wal.LSN

	open     map[uint32][]Bucket // by ID: what a transaction or subtransaction has written
	horizon  uint32              // all records of the transactions from this ID on were seen; 0 if that is known of none
	previous [2]uint32           // the ID and the bucket that were noted last
}

// newTables returns the tables for the WAL from start on.
func newTables(start wal.LSN) *tables { return &tables{floor: start, open: map[uint32][]Bucket{}} }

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
		t.wrote(r, bucketIn(r))
	case r.Manager == wal.ManagerGeneric, strings.HasPrefix(r.Operation(), "UNKNOWN"): // an extension may keep tables in this way
		t.wrote(r, allBuckets)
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

// bucketIn returns the bucket of the table whose rows r changes. Built-in functions read catalogs without naming them.
func bucketIn(r *wal.Record) Bucket {
	blocks := r.Blocks()
	if len(blocks) == 0 || blocks[0].File.Number < firstUserFile {
		return allBuckets
	}
	return BucketOf(blocks[0].File.Database, blocks[0].File.Number)
}

// wrote notes a change by the transaction of r.
func (t *tables) wrote(r *wal.Record, bucket Bucket) {
	if r.XID == 0 {
		t.floor = r.End
		return
	}
	if t.previous == [2]uint32{r.XID, uint32(bucket)} {
		return
	}
	if len(t.open) == maxOpen {
		t.open = map[uint32][]Bucket{}
		t.horizon = 0
	}
	t.previous = [2]uint32{r.XID, uint32(bucket)}
	written := t.open[r.XID]
	if len(written) >= maxWritten {
		bucket = allBuckets
	}
	if !slices.Contains(written, bucket) {
		t.open[r.XID] = append(written, bucket)
	}
}

// ended handles the records of the manager Transaction. A commit lists the subtransactions that were not rolled back.
func (t *tables) ended(r *wal.Record) {
	end, ok := r.TransactionEnd()
	if !ok {
		if r.IsCommit() {
			t.floor = r.End
		}
		return
	}
	if end.Committed && (end.Invalidates || !t.ready() || precedes(end.XID, t.horizon)) {
		t.floor = r.End
	}
	t.close(end.XID, end.Committed, r.End)
	for xid := range end.Subtransactions() {
		t.close(xid, end.Committed, r.End)
	}
}

func (t *tables) close(xid uint32, committed bool, at wal.LSN) {
	for _, bucket := range t.open[xid] {
		switch {
		case !committed:
		case bucket == allBuckets:
			t.floor = at
		default:
			t.last[bucket] = at
		}
	}
	delete(t.open, xid)
	t.previous = [2]uint32{}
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
	maps.DeleteFunc(t.open, func(xid uint32, _ []Bucket) bool { return precedes(xid, t.horizon) })
}

// precedes compares transaction IDs (TransactionIdPrecedes in transam.c).
func precedes(a, b uint32) bool { return int32(a-b) < 0 }
