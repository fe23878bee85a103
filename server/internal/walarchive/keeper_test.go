package walarchive

import (
	"testing"

	"github.com/heliosdb/helios/internal/companion/pgwal"
	"github.com/heliosdb/helios/wal"
)

func TestAStoppedPrimaryHasArchivedTheSegmentsThatItHasRemoved(t *testing.T) {
	const size = wal.SegmentSize(16 << 20)
	done, ready, open := pgwal.File{Exists: true, Done: true}, pgwal.File{Exists: true, Ready: true}, pgwal.File{Exists: true}
	for name, tt := range map[string]struct {
		segments map[int]pgwal.File
		want     int
	}{
		"all are done":                {map[int]pgwal.File{5: done, 6: done, 7: open}, 7},
		"one waits":                   {map[int]pgwal.File{5: done, 6: ready, 7: done, 8: open}, 6},
		"the checkpoint recycled two": {map[int]pgwal.File{7: done, 8: open, 9: open, 10: open}, 8},
		"pg_wal is empty":             {nil, 5},
		"pg_wal is of an older state": {map[int]pgwal.File{2: done, 3: open}, 5},
	} {
		files := map[string]pgwal.File{size.Name(3, 20*wal.LSN(size)): open} // of another timeline
		for n, f := range tt.segments {
			files[size.Name(1, wal.LSN(n)*wal.LSN(size))] = f
		}
		got := archivedUpTo(wal.Position{Timeline: 1, LSN: 5 * wal.LSN(size)}, size, files)
		if want := wal.LSN(tt.want) * wal.LSN(size); got.LSN != want {
			t.Errorf("%s: archived up to %s, want %s", name, got.LSN, want)
		}
	}
}
