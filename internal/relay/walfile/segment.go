package walfile

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"

	"github.com/heliosdb/helios/wal"
)

// maxOpen is how many unused segments a Dir keeps open.
const maxOpen = 8

// A segment is an open segment file whose first page is valid.
type segment struct {
	file *os.File
	id   segmentID // partial is not set, because the file may be renamed while it is open

	finished atomic.Bool // the server has started the next segment

	refs    int    // guarded by Dir.mu; number of reads in progress
	used    uint64 // guarded by Dir.mu; value of Dir.clock at the last use
	dropped bool   // guarded by Dir.mu; the file must be closed after the last read
}

// cached returns a segment that is already open, or nil. If several timelines have an open segment,
// it uses the first timeline in the list. The caller must release the segment.
func (d *Dir) cached(number uint64, timelines []wal.Timeline) *segment {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, t := range timelines {
		for _, s := range d.open {
			if s.id.number == number && s.id.timeline == t {
				d.clock++
				s.used = d.clock
				s.refs++
				return s
			}
		}
	}
	return nil
}

// acquire opens a segment and keeps it open for later reads. The caller must release it.
func (d *Dir) acquire(number uint64, t wal.Timeline) (*segment, error) {
	s := &segment{id: segmentID{number: number, timeline: t}, refs: 1}
	if err := d.openSegment(s); err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil, errors.Join(fs.ErrClosed, s.file.Close())
	}
	d.dropLocked((*segment).unlinked)
	if len(d.open) >= maxOpen {
		oldest := d.open[0]
		for _, o := range d.open {
			if o.used < oldest.used {
				oldest = o
			}
		}
		d.dropLocked(func(o *segment) bool { return o == oldest })
	}
	d.clock++
	s.used = d.clock
	d.open = append(d.open, s)
	return s, nil
}

// openSegment opens the file of s and checks its first page.
func (d *Dir) openSegment(s *segment) error {
	path := filepath.Join(d.path, s.id.name(d.size))
	var err error
	// Try the final name twice, because the file may be renamed between the first two
	// attempts.
	for _, name := range []string{path, path + partialSuffix, path} {
		s.file, err = os.Open(name)
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return ErrNotKept
	}
	if err != nil {
		return failed(err)
	}
	if err := d.checkFirstPage(s.file, s.id); err != nil {
		return errors.Join(err, s.file.Close())
	}
	return nil
}

// checkFirstPage returns an error unless the first page of the file is that of the segment.
func (d *Dir) checkFirstPage(f *os.File, id segmentID) error {
	var h [longHeader]byte
	if _, err := f.ReadAt(h[:], 0); err != nil {
		if errors.Is(err, io.EOF) {
			return ErrNotKept
		}
		return failed(err)
	}
	at := id.start(d.size)
	if pageAddress(h[:]) != at {
		return ErrNotKept
	}
	if reason := badLongHeader(h[:], id.timeline, d.size, d.system); reason != "" {
		return &PageError{Path: f.Name(), LSN: at, Reason: reason}
	}
	return nil
}

// unlinked reports whether the file was deleted. Its disk space is not free until it is
// closed.
func (s *segment) unlinked() bool {
	info, err := s.file.Stat()
	if err != nil {
		return true
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && stat.Nlink == 0
}

// release ends a read of a segment.
func (d *Dir) release(s *segment) {
	d.mu.Lock()
	defer d.mu.Unlock()
	s.refs--
	if s.dropped && s.refs == 0 {
		s.file.Close() //nolint:errcheck // only read
	}
}

// drop closes the open segments for which a function returns true. A segment that is being read is
// closed after the read.
func (d *Dir) drop(which func(*segment) bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.dropLocked(which)
}

func (d *Dir) dropLocked(which func(*segment) bool) {
	kept := d.open[:0]
	for _, s := range d.open {
		if !which(s) {
			kept = append(kept, s)
			continue
		}
		s.dropped = true
		if s.refs == 0 {
			s.file.Close() //nolint:errcheck // only read
		}
	}
	clear(d.open[len(kept):])
	d.open = kept
}
