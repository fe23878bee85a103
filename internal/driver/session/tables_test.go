package session

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/wal"
)

func TestWritesBetweenTwoQueriesShareANumber(t *testing.T) {
	carts, events := router.Tables{Generation: 1, OIDs: []uint32{1}}, router.Tables{Generation: 1, OIDs: []uint32{2}}
	s := new(State)
	s.TrackTables()
	if first, second := s.WroteAtUnknownLSN(false, carts), s.WroteAtUnknownLSN(true, carts); first != second || !s.MayBeUnflushed() {
		t.Errorf("numbers %d and %d, unflushed %t; want one number that may be unflushed", first, second, s.MayBeUnflushed())
	}
	asked := s.Cover()
	s.WroteAtUnknownLSN(false, events)
	s.AdvanceUnlocated(Token{Timeline: 1, LSN: 100})
	s.Located(asked)
	if lsn, unlocated := s.Affecting(carts); lsn != 100 || unlocated {
		t.Errorf("the writes before the query: position %v, unlocated %t; want the answer", lsn, unlocated)
	}
	if _, unlocated := s.Affecting(events); !unlocated || !s.HasUnlocated() {
		t.Error("the answer covers a write after the query")
	}
}

func TestAnAnswerCoversNoLaterWrite(t *testing.T) {
	s := new(State)
	s.TrackTables()
	var primary atomic.Uint64 // its WAL position
	var writers, asker sync.WaitGroup
	for oid := range uint32(4) {
		tables := router.Tables{Generation: 1, OIDs: []uint32{oid % 2}}
		writers.Go(func() {
			for range 50_000 {
				commit := wal.LSN(primary.Add(1))
				s.WroteAtUnknownLSN(false, tables)
				if lsn, unlocated := s.Affecting(tables); !unlocated && lsn < commit {
					t.Errorf("a read after the commit at %v needs only %v", commit, lsn)
					return
				}
			}
		})
	}
	var done atomic.Bool
	asker.Go(func() {
		for !done.Load() {
			asked := s.Cover()
			s.AdvanceUnlocated(Token{Timeline: 1, LSN: wal.LSN(primary.Load())})
			s.Located(asked)
		}
	})
	writers.Wait()
	done.Store(true)
	asker.Wait()
}
