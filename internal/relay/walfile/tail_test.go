package walfile

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

const tailSize = wal.SegmentSize(1 << 20)

// writePages writes the segment at start with some pages of the given content. The other pages are
// empty, or have the addresses of an older segment if recycled is true.
func writePages(t *testing.T, dir string, start wal.LSN, pages int, content byte, recycled bool) {
	t.Helper()
	data := make([]byte, tailSize)
	for at := 0; at < len(data) && (at < pages*wal.PageSize || recycled); at += wal.PageSize {
		address := uint64(at)
		if at < pages*wal.PageSize {
			address += uint64(start)
		}
		binary.LittleEndian.PutUint64(data[at+8:], address)
		data[at+100] = content
	}
	ok(t, os.WriteFile(filepath.Join(dir, tailSize.Name(1, start)), data, 0o600))
}

func TestTailsAreEqualOnlyForTheSameWAL(t *testing.T) {
	tier.Quick(t)
	const start = wal.LSN(3 * tailSize)
	sum := func(end wal.LSN, pages int, content byte, recycled bool) uint32 {
		dir := t.TempDir()
		writePages(t, dir, start, pages, content, recycled)
		if got := SegmentSizeIn(dir); got != tailSize {
			t.Fatalf("SegmentSizeIn = %d, want %d", got, tailSize)
		}
		tail, err := ReadTail(dir, tailSize, wal.Position{Timeline: 1, LSN: end})
		if err != nil && !errors.Is(err, ErrNoTail) {
			t.Fatal(err)
		}
		return tail.Sum()
	}
	for name, end := range map[string]wal.LSN{"in a page": start + 4*wal.PageSize + 200, "after a SWITCH record": tailSize.End(start)} {
		want := sum(end, 5, 'a', false)
		for what, tt := range map[string]struct {
			sum   uint32
			equal bool
		}{
			"the same WAL in a recycled file": {sum(end, 5, 'a', true), true},
			"other WAL":                       {sum(end, 5, 'b', false), false},
			"less WAL":                        {sum(end, 4, 'a', false), false},
			"less WAL in a recycled file":     {sum(end, 4, 'a', true), false},
			"no WAL":                          {sum(end, 0, 'a', true), false},
		} {
			if got := tt.sum == want; got != tt.equal {
				t.Errorf("%s, %s: the sums are equal: %v, want %v", name, what, got, tt.equal)
			}
		}
	}
}

func TestOnlyWrittenSegmentsCountAsLaterWAL(t *testing.T) {
	tier.Quick(t)
	dir, at := t.TempDir(), wal.Position{Timeline: 1, LSN: wal.LSN(3*tailSize) + 200}
	writePages(t, dir, wal.LSN(2*tailSize), 5, 'a', false)
	writePages(t, dir, wal.LSN(5*tailSize), 0, 'a', true)
	if HasWALAfter(dir, tailSize, at) {
		t.Error("HasWALAfter = true for an older segment and a recycled one")
	}
	writePages(t, dir, wal.LSN(4*tailSize), 1, 'a', false)
	if !HasWALAfter(dir, tailSize, at) {
		t.Error("HasWALAfter = false for a later segment")
	}
}
