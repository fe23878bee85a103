package walfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/heliosdb/helios/wal"
)

// A Dir reads a directory of segment files while another process may be writing to it. It
// is safe for concurrent use, and keeps a few files open between reads.
type Dir struct {
	path   string
	size   int64
	system uint64
	bad    error          // why the segment size is not valid; all reads return this error
	end    *atomic.Uint64 // reads must not go beyond this LSN; nil if there is no limit

	gate sync.RWMutex // shared by reads; locked exclusively while a spool changes its files

	mu      sync.Mutex
	open    []*segment           // guarded by mu
	clock   uint64               // guarded by mu; increases with each use of a segment
	headers []*[shortHeader]byte // guarded by mu; free buffers for headers
	closed  bool                 // guarded by mu
}

// OpenDir returns a Dir for the WAL of the cluster with that system identifier. It accesses
// no files; the directory may be created later.
func OpenDir(path string, segmentSize int64, system uint64) *Dir {
	return &Dir{path: path, size: segmentSize, system: system, bad: checkSegmentSize(segmentSize)}
}

// Path returns the path of the directory.
func (d *Dir) Path() string { return d.path }

// Close closes the open files. Later reads fail.
func (d *Dir) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed = true
	d.dropLocked(func(*segment) bool { return true })
	return nil
}

// ReadAt reads WAL into p, beginning at a position, and returns the number of bytes. It reads up to
// the end of p, of the segment, or of the available WAL, whichever comes first. If it reads
// nothing, the error is [ErrNotKept], or a [*PageError] if the WAL is damaged or belongs to another
// cluster.
//
// It looks for the segment's file on the given timelines in that order; [TimelinesAt] returns them.
// If one of these timelines ends between at and at+len(p), the caller must shorten p to end there.
// After that position, the files of this timeline and of the next one have different WAL, and
// ReadAt may read either file.
//
// A server reuses old segment files, so old data may follow the newest WAL. ReadAt recognizes old
// data by the page headers, but not within the page that the server is writing. So the caller must
// not read beyond the end of the server's WAL. In the directory of a [Spool], the caller need not
// know the end: ReadAt stops there. Pages without a header, which pg_switch_wal leaves, are
// returned only if the next segment has begun.
//
// It does not allocate memory if the segment is still open from an earlier read.
func (d *Dir) ReadAt(p []byte, at wal.LSN, timelines ...wal.Timeline) (int, error) {
	if d.bad != nil || len(p) == 0 {
		return 0, d.bad
	}
	d.gate.RLock()
	defer d.gate.RUnlock()
	p = p[:d.readable(len(p), at)]
	if len(p) == 0 {
		return 0, ErrNotKept
	}
	number := uint64(at) / uint64(d.size)
	if s := d.cached(number, timelines); s != nil {
		if n, err := d.readFrom(s, p, at); err == nil {
			return n, nil
		}
	}
	for _, t := range timelines {
		s, err := d.acquire(number, t)
		n := 0
		if err == nil {
			n, err = d.readFrom(s, p, at)
		}
		if !errors.Is(err, ErrNotKept) {
			return n, err
		}
	}
	return 0, ErrNotKept
}

// Sync flushes the segment file that contains a position to disk, even if another process has
// written the file.
func (d *Dir) Sync(at wal.LSN, timelines ...wal.Timeline) error {
	if d.bad != nil {
		return d.bad
	}
	for _, t := range timelines {
		s, err := d.acquire(uint64(at)/uint64(d.size), t)
		if err == nil {
			err = s.file.Sync()
			d.release(s)
		}
		if !errors.Is(err, ErrNotKept) {
			return failed(err)
		}
	}
	return ErrNotKept
}

// readable returns how many of the n bytes after a position may be read. A read ends at the end of
// the segment or of the spool.
func (d *Dir) readable(n int, at wal.LSN) int {
	most := uint64(d.size) - uint64(at)%uint64(d.size)
	if d.end != nil {
		most = min(most, at.Behind(wal.LSN(d.end.Load())))
	}
	return int(min(uint64(n), most))
}

// readFrom reads from an open segment and releases it. After an error it closes the
// segment, because the server may have renamed the file for reuse.
func (d *Dir) readFrom(s *segment, p []byte, at wal.LSN) (int, error) {
	n, err := d.read(s, p, at)
	if err != nil {
		d.drop(func(o *segment) bool { return o == s })
	}
	d.release(s)
	return n, err
}

// read reads from an open segment and returns the number of bytes on valid pages, or
// ErrNotKept.
//
// A server may rename the file and overwrite it during the read. The server writes a file
// from the beginning to the end. So if the segment's first page header is still correct
// after everything else has been read, all bytes are valid.
func (d *Dir) read(s *segment, p []byte, at wal.LSN) (int, error) {
	n, err := s.file.ReadAt(p, d.offset(at))
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, failed(err)
	}
	h := d.takeHeader()
	defer d.giveHeader(h)
	end := at + wal.LSN(n)
	for page := pageStart(at); page < end; page += wal.PageSize {
		header := h[:]
		if page >= at && end-page >= shortHeader {
			header = p[page-at:]
		} else if _, err := s.file.ReadAt(header, d.offset(page)); err != nil {
			end = page
			break
		}
		if err := d.checkPage(header, page, s); err != nil {
			if page <= at {
				return 0, err
			}
			end = page
			break
		}
	}
	if _, err := s.file.ReadAt(h[:], 0); err != nil || pageAddress(h[:]) != s.id.start(d.size) || end <= at {
		return 0, ErrNotKept
	}
	return int(end - at), nil
}

// finished reports whether the server has written the whole segment. A segment is finished if the
// next one has begun. In a finished segment, pages without a header are filler. In an unfinished
// segment, they may be unused space: a crashed replica leaves such space after the last WAL that it
// received.
func (d *Dir) finished(s *segment) bool {
	if d.end != nil || s.finished.Load() { // reads of a spool never go beyond the written WAL
		return true
	}
	next := &segment{id: segmentID{number: s.id.number + 1, timeline: s.id.timeline}}
	if d.openSegment(next) != nil {
		return false
	}
	next.file.Close() //nolint:errcheck // only read
	s.finished.Store(true)
	return true
}

// checkPage returns an error unless the page header is valid for its position.
func (d *Dir) checkPage(header []byte, page wal.LSN, s *segment) error {
	if isFiller(header) && d.offset(page) != 0 && d.finished(s) {
		return nil
	}
	if pageAddress(header) != page {
		return ErrNotKept
	}
	if reason := badHeader(header, s.id.timeline); reason != "" {
		return &PageError{Path: s.file.Name(), LSN: page, Reason: reason}
	}
	return nil
}

// takeHeader returns a buffer for a page header, and giveHeader makes it available again. With a
// local variable instead, each read would allocate memory in a build with the race detector. Then
// TestReadAtDoesNotAllocate would fail there.
func (d *Dir) takeHeader() *[shortHeader]byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := len(d.headers)
	if n == 0 {
		return new([shortHeader]byte)
	}
	h := d.headers[n-1]
	d.headers = d.headers[:n-1]
	return h
}

func (d *Dir) giveHeader(h *[shortHeader]byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.headers = append(d.headers, h)
}

// offset returns the offset of a position in its file.
func (d *Dir) offset(at wal.LSN) int64 { return int64(uint64(at) % uint64(d.size)) }

// maxHistory is the maximum size of a history file, which has a line for each promotion.
const maxHistory = 1 << 20

// History returns the content of a timeline's history file, or [ErrNotKept] if there is
// none, as for timeline 1.
func (d *Dir) History(t wal.Timeline) ([]byte, error) {
	path := filepath.Join(d.path, historyName(t))
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrNotKept
	}
	if err != nil {
		return nil, failed(err)
	}
	defer f.Close() //nolint:errcheck // only read
	text, err := io.ReadAll(io.LimitReader(f, maxHistory+1))
	if err == nil && len(text) > maxHistory {
		err = fmt.Errorf("%s is longer than %d bytes", path, maxHistory)
	}
	return text, failed(err)
}

// Oldest returns the oldest position after which no WAL of timeline t and its ancestors is missing
// in the directory. It returns false if the directory has no such WAL. It opens every segment after
// that position, so do not call it often.
func (d *Dir) Oldest(t wal.Timeline) (oldest wal.LSN, found bool, err error) {
	if d.bad != nil {
		return 0, false, d.bad
	}
	h, err := d.pastOf(t)
	if err != nil {
		return 0, false, err
	}
	files, err := d.segments()
	if err != nil {
		return 0, false, err
	}
	numbers := make([]uint64, len(files))
	for i, f := range files {
		numbers[i] = f.number
	}
	// The files with the newest names may be recycled ones with old data. Skip these files: begin
	// with the newest file that has valid WAL, and go back to the first gap.
	for _, number := range slices.Backward(slices.Compact(numbers)) {
		at := segmentID{number: number}.start(d.size)
		if found && at+wal.LSN(d.size) != oldest {
			break
		}
		size, err := d.sizeOf(number, TimelinesAt(h, t, at, d.size))
		switch {
		case err != nil && !errors.Is(err, ErrNotKept):
			return 0, false, err
		case err == nil && (!found || size == d.size):
			oldest, found = at, true
		case found:
			return oldest, true, nil
		}
	}
	return oldest, found, nil
}

// pastOf returns the history of timeline t. It is empty if there is no history file.
func (d *Dir) pastOf(t wal.Timeline) (wal.History, error) {
	text, err := d.History(t)
	if errors.Is(err, ErrNotKept) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return wal.ParseHistory(t, text)
}

// segments returns the segment files, sorted by position and timeline.
func (d *Dir) segments() ([]segmentID, error) {
	entries, err := os.ReadDir(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, failed(err)
	}
	var found []segmentID
	for _, e := range entries {
		if id, ok := parseSegmentName(e.Name(), d.size); ok {
			found = append(found, id)
		}
	}
	slices.SortFunc(found, compareSegments)
	return found, nil
}

// sizeOf returns the size of a segment's file. If several timelines have a valid file, it uses the
// first timeline in the list.
func (d *Dir) sizeOf(number uint64, timelines []wal.Timeline) (int64, error) {
	for _, t := range timelines {
		s := &segment{id: segmentID{number: number, timeline: t}}
		err := d.openSegment(s)
		if errors.Is(err, ErrNotKept) {
			continue
		}
		if err != nil {
			return 0, err
		}
		info, err := s.file.Stat()
		if err = errors.Join(err, s.file.Close()); err != nil {
			return 0, failed(err)
		}
		return info.Size(), nil
	}
	return 0, ErrNotKept
}

// failed adds the package's name to err. nil stays nil.
func failed(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("walfile: %w", err)
}
