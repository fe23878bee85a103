package walarchive

import (
	"slices"
	"testing"

	"github.com/heliosdb/helios/wal"
)

func TestSpansJoinNeighbours(t *testing.T) {
	const size = wal.SegmentSize(16 << 20)
	name := func(n int) string { return size.Name(1, wal.LSN(n)*wal.LSN(size)) }
	var segments []file
	for _, n := range []int{254, 255, 256, 300} {
		at := wal.Position{Timeline: 1, LSN: wal.LSN(n) * wal.LSN(size)}
		segments = append(segments, file{name: name(n), timeline: 1, at: at, after: wal.Position{Timeline: 1, LSN: size.End(at.LSN)}})
	}
	s := spansOf(segments)
	if want := (spans{span(name(254), name(256)), name(300)}); !slices.Equal(s, want) {
		t.Fatalf("spansOf = %v, want %v", s, want)
	}
	for part, want := range map[string]bool{name(255): true, span(name(255), name(256)): true, name(257): false, span(name(256), name(300)): false} {
		if got := s.have(part); got != want {
			t.Errorf("%v.have(%s) = %v, want %v", s, part, got, want)
		}
	}
}
