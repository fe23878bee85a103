package consensus

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"os"
	"sync/atomic"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/heliosdb/helios/internal/durable"
)

// Buckets of the database.
var (
	entriesBucket = []byte("logs") // log entries in MessagePack, by index
	valuesBucket  = []byte("conf") // the values of raft.StableStore: the term and the last vote
)

// A boltStore stores raft's log, term and vote in one bbolt file. Each change is synced to disk
// before the call returns. It is safe for concurrent use.
//
// The file has the format of github.com/hashicorp/raft-boltdb/v2, which the first release used.
// Both can open each other's files.
type boltStore struct {
	db     *bbolt.DB
	file   *os.File // that of db
	writes durable.Calls

	beforeWrite atomic.Pointer[func()] // set only by tests, which have no disk that hangs
}

var (
	_ raft.LogStore    = (*boltStore)(nil)
	_ raft.StableStore = (*boltStore)(nil)
)

// openBolt opens the file at path and creates it if necessary.
func openBolt(path string) (*boltStore, error) {
	var file *os.File
	options := *bbolt.DefaultOptions
	options.OpenFile = func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
		file, err = os.OpenFile(name, flag, mode)
		return file, err
	}
	db, err := bbolt.Open(path, 0o600, &options)
	if err != nil {
		return nil, err
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		for _, name := range [][]byte{entriesBucket, valuesBucket} {
			if _, err := tx.CreateBucketIfNotExists(name); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		db.Close() //nolint:errcheck // the first error says more
		return nil, err
	}
	return &boltStore{db: db, file: file}, nil
}

// update makes a change.
func (b *boltStore) update(change func(*bbolt.Tx) error) error {
	return b.writes.Do(func() error {
		if hook := b.beforeWrite.Load(); hook != nil {
			(*hook)()
		}
		b.load()
		return b.db.Update(change)
	})
}

// view reads in a transaction.
func (b *boltStore) view(read func(*bbolt.Tx) error) error {
	b.load()
	return b.db.View(read)
}

// load brings the file, which is small, into the page cache. bbolt reads it through a mapping. While a page fault waits for a slow
// disk, its goroutine cannot be stopped, so the next garbage collection would freeze the whole companion (stopTheWorldWithSema in
// runtime/proc.go). A system call that waits holds up nothing else.
func (b *boltStore) load() {
	io.Copy(io.Discard, io.NewSectionReader(b.file, 0, math.MaxInt64)) //nolint:errcheck // the transaction has its own errors
}

// Close waits for pending calls and closes the file.
func (b *boltStore) Close() error { return b.db.Close() }

// FirstIndex returns the index of the oldest entry; 0 if there are no entries.
func (b *boltStore) FirstIndex() (uint64, error) { return b.end((*bbolt.Cursor).First) }

// LastIndex returns the index of the newest entry; 0 if there are no entries.
func (b *boltStore) LastIndex() (uint64, error) { return b.end((*bbolt.Cursor).Last) }

// end returns the index of the entry that seek finds; 0 if it finds none.
func (b *boltStore) end(seek func(*bbolt.Cursor) (key, value []byte)) (index uint64, err error) {
	err = b.view(func(tx *bbolt.Tx) error {
		key, _ := seek(tx.Bucket(entriesBucket).Cursor())
		if key != nil {
			index, err = parseNumber(key)
		}
		return err
	})
	return index, err
}

// GetLog reads the entry with that index into entry. The error is
// raft.ErrLogNotFound if there is none.
func (b *boltStore) GetLog(index uint64, entry *raft.Log) error {
	return b.view(func(tx *bbolt.Tx) error {
		value := tx.Bucket(entriesBucket).Get(number(index))
		if value == nil {
			return raft.ErrLogNotFound
		}
		// The bytes of value are valid only in this transaction. Decoding from a reader copies them.
		if err := codec.NewDecoder(bytes.NewReader(value), entryFormat).Decode(entry); err != nil {
			return fmt.Errorf("entry %d of the log: %w", index, err)
		}
		return nil
	})
}

// StoreLog stores one entry.
func (b *boltStore) StoreLog(entry *raft.Log) error { return b.StoreLogs([]*raft.Log{entry}) }

// StoreLogs stores all entries, or none if it returns an error.
func (b *boltStore) StoreLogs(entries []*raft.Log) error {
	return b.update(func(tx *bbolt.Tx) error {
		bucket := tx.Bucket(entriesBucket)
		for _, entry := range entries {
			value, err := encodeEntry(entry)
			if err != nil {
				return err
			}
			if err := bucket.Put(number(entry.Index), value); err != nil {
				return err
			}
		}
		return nil
	})
}

// DeleteRange deletes the entries from index first to index last, both included.
func (b *boltStore) DeleteRange(first, last uint64) error {
	return b.update(func(tx *bbolt.Tx) error {
		cursor := tx.Bucket(entriesBucket).Cursor()
		from, to := number(first), number(last)
		// Do not call Next here: after a deletion it may skip an entry.
		for key, _ := cursor.Seek(from); key != nil && bytes.Compare(key, to) <= 0; key, _ = cursor.Seek(from) {
			if err := cursor.Delete(); err != nil {
				return err
			}
		}
		return nil
	})
}

// Set stores a value outside the log.
func (b *boltStore) Set(key, value []byte) error {
	return b.update(func(tx *bbolt.Tx) error { return tx.Bucket(valuesBucket).Put(key, value) })
}

// Get returns a value that Set stored; nil if there is none.
func (b *boltStore) Get(key []byte) (value []byte, err error) {
	err = b.view(func(tx *bbolt.Tx) error {
		value = bytes.Clone(tx.Bucket(valuesBucket).Get(key))
		return nil
	})
	return value, err
}

// SetUint64 stores a number outside the log.
func (b *boltStore) SetUint64(key []byte, n uint64) error { return b.Set(key, number(n)) }

// GetUint64 returns a number that SetUint64 stored; 0 if there is none.
func (b *boltStore) GetUint64(key []byte) (uint64, error) {
	value, err := b.Get(key)
	if err != nil || value == nil {
		return 0, err
	}
	n, err := parseNumber(value)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", key, err)
	}
	return n, nil
}

// entryFormat encodes times like raft-boltdb: as a byte string from time.Time.MarshalBinary.
var entryFormat = func() *codec.MsgpackHandle {
	format := &codec.MsgpackHandle{}
	format.TimeNotBuiltin = true
	return format
}()

func encodeEntry(entry *raft.Log) ([]byte, error) {
	var value bytes.Buffer
	err := codec.NewEncoder(&value, entryFormat).Encode(entry)
	return value.Bytes(), err
}

// number returns n as 8 bytes that sort like numbers.
func number(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

func parseNumber(b []byte) (uint64, error) {
	if len(b) != 8 {
		return 0, fmt.Errorf("%x is not a number of 8 bytes", b)
	}
	return binary.BigEndian.Uint64(b), nil
}
