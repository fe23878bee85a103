package walfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"sort"

	"github.com/heliosdb/helios/wal"
)

// A Tail is the last WAL before a position. Two servers with the same Tail have the same WAL up to
// there, because each record names the position of the one before and has a checksum.
type Tail struct {
	Start wal.LSN
	Data  []byte
}

// Sum returns a checksum of the tail. It is never 0.
func (t Tail) Sum() uint32 {
	return max(1, crc32.Update(crc32.ChecksumIEEE(binary.LittleEndian.AppendUint64(nil, uint64(t.Start))), crc32.IEEETable, t.Data))
}

// ErrNoTail means that a directory does not have the WAL before a position.
var ErrNoTail = errors.New("walfile: there is no WAL before this position")

// ReadTail reads the tail before a position from a server's pg_wal: at most one page of bytes, all
// from the segment file of the position's timeline. It leaves out the empty pages after a SWITCH
// record, which are the same on all servers. The server may run.
func ReadTail(dir string, size wal.SegmentSize, end wal.Position) (Tail, error) {
	if end.LSN == 0 {
		return Tail{}, ErrNoTail
	}
	start := size.Start(end.LSN - 1)
	f, err := os.Open(filepath.Join(dir, size.Name(end.Timeline, start)))
	if errors.Is(err, fs.ErrNotExist) {
		return Tail{}, ErrNoTail
	}
	if err != nil {
		return Tail{}, failed(err)
	}
	defer f.Close() //nolint:errcheck // only read
	pages := int((end.LSN-1-start)/wal.PageSize) + 1
	if !isWritten(f, start, pages-1) {
		pages = sort.Search(pages, func(n int) bool { return !isWritten(f, start, n) })
	}
	if pages == 0 {
		return Tail{}, ErrNoTail
	}
	to := min(end.LSN, start+wal.LSN(pages)*wal.PageSize)
	t := Tail{Start: max(start+wal.PageSize, to) - wal.PageSize}
	t.Data = make([]byte, to-t.Start)
	if _, err := f.ReadAt(t.Data, int64(t.Start-start)); err != nil { //nolint:gosec // less than a segment
		return Tail{}, failed(fmt.Errorf("%s: %w", f.Name(), err))
	}
	return t, nil
}

// isWritten reports whether page n of the segment that begins at start has WAL. Other pages are
// empty, or have WAL from before the file was recycled.
func isWritten(f *os.File, start wal.LSN, n int) bool {
	var header [shortHeader]byte
	_, err := f.ReadAt(header[:], int64(n)*wal.PageSize)
	return err == nil && pageAddress(header[:]) == start+wal.LSN(n)*wal.PageSize //nolint:gosec // n is not negative
}

// HasWALAfter reports whether dir has WAL of a later segment than that of the byte before p, on p's
// timeline or a newer one. If the segment of p is missing, the server has then removed it as old.
func HasWALAfter(dir string, size wal.SegmentSize, p wal.Position) bool {
	entries, _ := os.ReadDir(dir) // without the directory there is no WAL
	for _, e := range entries {
		t, start, err := size.Parse(e.Name())
		if err != nil || t < p.Timeline || start < p.LSN {
			continue
		}
		if _, err := ReadTail(dir, size, wal.Position{Timeline: t, LSN: start + shortHeader}); err == nil {
			return true
		}
	}
	return false
}

// SegmentSizeIn returns the size of the segments in a server's pg_wal; 0 if it has none.
func SegmentSizeIn(dir string) wal.SegmentSize {
	entries, _ := os.ReadDir(dir) // without the directory there are no segments
	for _, e := range entries {
		info, err := e.Info()
		if err != nil {
			continue
		}
		size := wal.SegmentSize(info.Size()) //nolint:gosec // checked in the next line
		if size.Check() != nil {
			continue
		}
		if _, _, err := size.Parse(e.Name()); err == nil {
			return size
		}
	}
	return 0
}
