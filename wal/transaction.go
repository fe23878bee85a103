package wal

import (
	"encoding/binary"
	"iter"
	"slices"
	"time"
)

// A TransactionEnd is the content of a record that commits or aborts a transaction.
type TransactionEnd struct {
	Committed bool      // false if it was aborted
	Prepared  bool      // the transaction was prepared before, possibly by another session
	XID       uint32    // ID of the transaction that ended; for a prepared one, it differs from Record.XID
	Time      time.Time // by the server's clock
	Database  uint32    // OID; 0 if the record does not contain it

	// Invalidates is set for a commit that makes other sessions read catalogs again, as that of DDL does.
	Invalidates bool

	subtransactions, invalidations []byte
}

// An Invalidation is a message that makes sessions read a catalog again (SharedInvalidationMessage in storage/sinval.h).
type Invalidation struct {
	Database uint32 // OID; 0 if it is for the sessions of all databases

	// SnapshotOf is the OID of a catalog without a cache if the message only says that this has changed, and otherwise 0.
	SnapshotOf uint32
}

const (
	invalidationSize = 16
	snapshotMessage  = -5 // SHAREDINVALSNAPSHOT_ID
	fileMessage      = -3 // SHAREDINVALSMGR_ID, the only kind that does not begin with a database
)

// Invalidations returns the messages of a commit with Invalidates.
func (t *TransactionEnd) Invalidations() iter.Seq[Invalidation] {
	return func(yield func(Invalidation) bool) {
		for message := range slices.Chunk(t.invalidations, invalidationSize) {
			var m Invalidation
			kind := int8(message[0])
			if kind != fileMessage {
				m.Database = binary.LittleEndian.Uint32(message[4:])
			}
			if kind == snapshotMessage {
				m.SnapshotOf = binary.LittleEndian.Uint32(message[8:])
			}
			if !yield(m) {
				return
			}
		}
	}
}

// Subtransactions returns the IDs of the subtransactions that end with the transaction.
func (t *TransactionEnd) Subtransactions() iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for i := 0; i+4 <= len(t.subtransactions); i += 4 {
			if !yield(binary.LittleEndian.Uint32(t.subtransactions[i:])) {
				return
			}
		}
	}
}

// Flags for the optional parts of the record (xl_xact_xinfo in access/xact.h).
const (
	endHasDatabase        = 1 << 0
	endHasSubtransactions = 1 << 1
	endHasFiles           = 1 << 2
	endHasInvalidations   = 1 << 3
	endHasPrepared        = 1 << 4
	endHasDroppedStats    = 1 << 8 // since PostgreSQL 15
)

// TransactionEnd returns the content of a record that commits or aborts a transaction, and
// false for other records. The result is valid as long as the record.
func (r *Record) TransactionEnd() (TransactionEnd, bool) {
	t := TransactionEnd{XID: r.XID}
	info := r.Info & infoTransactionMask
	t.Committed = info == infoCommit || info == infoCommitPrepared
	t.Prepared = info == infoCommitPrepared || info == infoAbortPrepared
	if r.Manager != ManagerTransaction || (!t.Committed && !t.Prepared && info != infoAbort) {
		return TransactionEnd{}, false
	}
	f := fields{rest: r.Main}
	t.Time = timeOf(int64(f.u64()))
	if r.Info&infoTransactionHasMap != 0 {
		t.parse(&f, r.Version)
	}
	return t, !f.short
}

// parse reads the optional parts up to the ID of the prepared transaction (ParseCommitRecord and
// ParseAbortRecord in xactdesc.c). The parts after that ID are not read.
func (t *TransactionEnd) parse(f *fields, version int) {
	has := f.u32()
	if has&endHasDatabase != 0 {
		t.Database = f.u32()
		f.take(4) // tablespace
	}
	if has&endHasSubtransactions != 0 {
		t.subtransactions = f.list(4)
	}
	if has&endHasFiles != 0 {
		f.list(12)
	}
	if has&endHasDroppedStats != 0 && version >= 15 {
		size := 12
		if version >= 18 { // statistics are identified by 64 bits
			size = 16
		}
		f.list(size)
	}
	if has&endHasInvalidations != 0 && t.Committed {
		t.Invalidates = true
		t.invalidations = f.list(invalidationSize)
	}
	if has&endHasPrepared != 0 {
		t.XID = f.u32()
	}
}

// list reads the number of items and returns the items, each of which has size bytes.
func (f *fields) list(size int) []byte {
	n := f.u32()
	if uint64(n)*uint64(size) > uint64(len(f.rest)) {
		f.rest, f.short = nil, true
		return nil
	}
	return f.take(int(n) * size)
}

// timeOf converts PostgreSQL's TimestampTz, microseconds since 2000-01-01, to a time.
func timeOf(µs int64) time.Time {
	const epoch = 946684800 // 2000-01-01 in Unix time
	return time.Unix(epoch+µs/1e6, µs%1e6*1e3).UTC()
}
