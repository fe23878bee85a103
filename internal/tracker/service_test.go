package tracker

import (
	"slices"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/walfake"
	"github.com/heliosdb/helios/wal"
)

func TestRecordsOfAnEarlierConnectionDoNotCount(t *testing.T) {
	for name, first := range map[string]walfake.Record{
		"the same history":            running(100, 100),
		"a history that does not fit": insert(99, orders),
	} {
		t.Run(name, func(t *testing.T) {
			earlier, present := walfake.New(17, started), walfake.New(17, started)
			earlier.Append(running(100, 100))
			joint := len(earlier.Bytes())
			present.Append(first)
			for present.At() < started+wal.PageSize/2 {
				present.Append(insert(100, orders))
			}
			s := NewService(nil, nil)
			s.listeners = 1
			s.begin(1, wal.Position{Timeline: 1, LSN: started}, started+wal.LSN(joint))
			must.OK(t, s.take(earlier.Bytes()))
			must.OK(t, s.take(present.Bytes()[joint:]))
			if s.reading.tables.ready() {
				t.Fatal("the tracker trusts the running transactions of an earlier connection")
			}

			stream := func(r walfake.Record) {
				taken := len(present.Bytes())
				present.Append(r)
				must.OK(t, s.take(present.Bytes()[taken:]))
			}
			for present.At() < started+3*wal.PageSize {
				stream(insert(100, orders))
			}
			listedAt := present.At()
			stream(running(101, 100))
			if got := s.reading.tables; !got.ready() || got.floors.of(database) < listedAt {
				t.Errorf("ready %v with the floor %s, want true and at least %s", got.ready(), got.floors.of(database), listedAt)
			}
		})
	}
}

func TestAReadingBeginsInTheZerosAfterASwitchOfTheSegment(t *testing.T) {
	log := walfake.New(17, started)
	log.Append(insert(99, orders))
	log.Switch()
	log.Append(running(100, 100))
	for _, chunkSize := range []int{wal.PageSize, 1000, 1 << 30} {
		const skipped = 16<<20 - 5*wal.PageSize
		s := NewService(nil, nil)
		s.listeners = 1
		s.begin(1, wal.Position{Timeline: 1, LSN: started + skipped}, started+skipped)
		for chunk := range slices.Chunk(log.Bytes()[skipped:], chunkSize) {
			must.OK(t, s.take(chunk))
		}
		if got := s.reading.tables; !got.ready() || got.floors.of(database) != log.At().Aligned() {
			t.Errorf("chunks of %d: ready %v with the floor %s, want true and %s", chunkSize, got.ready(), got.floors.of(database), log.At().Aligned())
		}
	}
}
