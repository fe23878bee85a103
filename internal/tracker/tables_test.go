package tracker

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/walfake"
	"github.com/heliosdb/helios/wal"
)

const (
	database      = 5
	orders, users = 20000, 20001 // files
	pgClass       = 1259
	heapLock      = 0x60
	started       = 1 << 24

	relcache, snapshot = 0xFE, 0xFB // kinds of invalidation messages
)

func words(values ...uint32) (data []byte) {
	for _, v := range values {
		data = binary.LittleEndian.AppendUint32(data, v)
	}
	return data
}

// onHeap returns a record with one block, and no data.
func onHeap(op uint8, xid, file uint32) walfake.Record {
	return walfake.Record{XID: xid, Manager: wal.ManagerHeap, Info: op, Body: words(0, 1663, database, file, 0)}
}

func insert(xid, file uint32) walfake.Record { return onHeap(heapInsert, xid, file) }

func insertIn(xid, database, file uint32) walfake.Record {
	return walfake.Record{XID: xid, Manager: wal.ManagerHeap, Info: heapInsert, Body: words(0, 1663, database, file, 0)}
}

// invalidating returns a commit with one invalidation message.
func invalidating(xid, kind, database, relation uint32) walfake.Record {
	return ending(0x00, xid, 1<<3, 1, kind, database, relation, 0)
}

// ending returns a record whose optional parts begin with xl_xact_xinfo.
func ending(info uint8, xid uint32, parts ...uint32) walfake.Record {
	return walfake.Record{XID: xid, Manager: wal.ManagerTransaction, Info: info | 0x80, Body: walfake.Main(append(words(0, 0), words(parts...)...))}
}

func commit(xid uint32, children ...uint32) walfake.Record {
	return ending(0x00, xid, append([]uint32{1 << 1, uint32(len(children))}, children...)...)
}

func running(next, oldest uint32) walfake.Record {
	return walfake.Record{Manager: wal.ManagerStandby, Info: standbyRunning, Body: walfake.Main(words(0, 0, 0, next, oldest, 0))}
}

// decode returns a service that has decoded the records, and the end of the last one.
func decode(t *testing.T, records []walfake.Record) (s *Service, end wal.LSN) {
	t.Helper()
	log := walfake.New(17, started)
	for _, r := range records {
		log.Append(r)
	}
	s = NewService(nil, nil)
	s.listeners = 1
	s.begin(1, wal.Position{Timeline: 1, LSN: started}, started)
	if err := s.take(log.Bytes()); err != nil {
		t.Fatal(err)
	}
	return s, (log.At() + 7) &^ 7
}

func TestTheLastRecordCountsForItsTables(t *testing.T) {
	type records = []walfake.Record
	var wide, crowd records
	for i := range uint32(maxOpen + 1) {
		crowd = append(crowd, insert(100+i, orders))
		if i < 2000 && BucketOf(database, 30000+i) != BucketOf(database, users) {
			wide = append(wide, insert(100, 30000+i))
		}
	}
	for name, c := range map[string]struct {
		records records
		want    string
	}{
		"a commit":                     {records{insert(100, orders), insert(101, users), commit(100)}, "orders"},
		"an open transaction":          {records{insert(100, orders)}, "none"},
		"a rollback":                   {records{insert(100, orders), ending(0x20, 100, 0)}, "none"},
		"a lock of a row":              {records{onHeap(heapLock, 100, users), insert(100, orders), commit(100)}, "orders"},
		"subtransactions":              {records{insert(101, orders), insert(102, users), commit(100, 101)}, "orders"},
		"a prepared transaction":       {records{insert(100, orders), ending(0x30, 0, 1<<4, 100)}, "orders"},
		"DDL in a rewritten catalog":   {records{insert(100, orders), invalidating(100, relcache, database, 0)}, "all"},
		"DDL for all databases":        {records{insert(100, orders), invalidating(100, relcache, 0, 0)}, "all"},
		"DDL in a subtransaction":      {records{insert(101, orders), ending(0x00, 100, 1<<1|1<<3, 1, 101, 1, relcache, database, 0, 0)}, "all"},
		"a new default of a role":      {records{insert(100, orders), invalidating(100, snapshot, 0, 2964)}, "all"},
		"a shared catalog":             {records{insertIn(100, 0, 1260), commit(100)}, "all"},
		"DDL in another database":      {records{insertIn(100, database+1, pgClass), insertIn(100, 0, sharedDependencies), invalidating(100, relcache, database+1, 0)}, "others"},
		"a large object and a row":     {records{insert(100, 2613), insert(100, orders), invalidating(100, snapshot, 0, sharedDependencies)}, "orders"},
		"ANALYZE":                      {records{insert(100, 2619), invalidating(100, relcache, database, 0)}, "others"},
		"a VACUUM that truncates":      {records{invalidating(100, relcache, database, 0)}, "others"},
		"a change of a catalog":        {records{insert(100, pgClass), commit(100)}, "all"},
		"a generic record":             {records{{XID: 100, Manager: wal.ManagerGeneric, Body: walfake.Main(words(0))}, commit(100)}, "others"},
		"a commit that is cut off":     {records{ending(0x00, 100, 1<<1, 9)}, "all"},
		"older than the tracker":       {records{commit(99)}, "all"},
		"many tables":                  {append(wide, insert(100, orders), commit(100)), "orders"},
		"too many open transactions":   {append(crowd, commit(100)), "all"},
		"a list of transactions again": {slices.Concat(crowd, records{running(1e6, 1e6), insert(1e6, orders), commit(1e6)}), "orders"},
		"IDs that wrap around":         {records{running(2e9, 2e9), running(4e9, 4e9), insert(5, orders), commit(5)}, "orders"},
	} {
		s, end := decode(t, append(records{running(100, 90)}, c.records...))
		got, tables := "none", s.reading.tables
		switch {
		case tables.floors.of(database) == end:
			got = "all"
		case tables.last[BucketOf(database, users)] == end:
			got = "users"
		case tables.last[BucketOf(database, orders)] == end:
			got = "orders"
		case tables.floors.of(0) == end:
			got = "others"
		}
		if got != c.want || len(tables.open) > maxOpen {
			t.Errorf("%s: counts for %s, with %d open transactions; want %s", name, got, len(tables.open), c.want)
		}
	}
}

func TestALineHasOnlyWhatHasChanged(t *testing.T) {
	first := []walfake.Record{running(100, 100), insert(100, users), commit(100)}
	_, known := decode(t, first)
	s, end := decode(t, append(first, insert(101, orders), commit(101)))
	u := Update{Decoded: known}
	s.update(s.reading, database, &u)
	if want := []Commit{{BucketOf(database, orders), end}}; u.Decoded <= known || !slices.Equal(u.Commits, want) {
		t.Errorf("the line is %+v, want %v and a later position", u, want)
	}
}

func FuzzParseUpdate(f *testing.F) {
	f.Add([]byte(`{"system_id":"1","timeline":1,"decoded":"0/20","floor":"0/8","commits":[{"slot":4095,"lsn":"0/18"}]}`))
	f.Add([]byte(`{"commits":[{"slot":4096}]}`))
	f.Fuzz(func(t *testing.T, line []byte) {
		u, err := parseUpdate(line)
		if err != nil {
			return
		}
		c := new(Positions)
		if c.apply(u); c.Decoded() != u.Decoded {
			t.Errorf("the copy is at %v, want %v", c.Decoded(), u.Decoded)
		}
	})
}
