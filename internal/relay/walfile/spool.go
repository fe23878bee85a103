package walfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"

	"github.com/heliosdb/helios/wal"
)

// SpoolConfig configures a spool.
type SpoolConfig struct {
	SegmentSize int64  // segment size of the cluster in bytes
	System      uint64 // system identifier of the cluster
	Keep        int64  // size limit in bytes, beyond which the oldest segments are removed; 0 keeps only the open segment
	MaxKeep     int64  // size limit in bytes for WAL that SetFloor protects; a value below Keep counts as Keep
}

// A Spool stores WAL in a directory and survives crashes. One goroutine at a time writes;
// Sync and methods that only read may run at the same time. Readers use Dir. All methods
// are safe for concurrent use.
//
// A new spool is empty, and [Spool.Reset] sets where it begins.
type Spool struct {
	cfg         SpoolConfig
	disk        *disk
	dir         *Dir
	lock        *os.File
	controlFile *os.File

	writing sync.Mutex // locked first; held to change the position
	syncing sync.Mutex // locked second; held to change the control file or file names

	mu      sync.Mutex    // locked last, and briefly
	written wal.Position  // guarded by mu; changes need s.writing too; end of the WAL
	control control       // guarded by mu; changes need s.syncing too; content of the control file
	file    *os.File      // guarded by mu; changes need s.writing and s.syncing too; the incomplete segment, nil if there is none
	fresh   bool          // guarded by mu; file is new, and its name has not been flushed
	kept    []keptSegment // guarded by mu; changes need s.syncing too; sorted by position
	floor   wal.LSN       // guarded by mu; see SetFloor
	lost    int64         // guarded by mu; see SpoolStats.Lost
	stuck   error         // guarded by mu; see SpoolStats.Stuck
	stale   bool          // guarded by mu; the fields may differ from the files
	closed  bool          // guarded by mu
	end     atomic.Uint64 // copy of written.LSN, which Dir reads without a lock
}

// OpenSpool opens the spool in a directory, which it creates if necessary. The spool
// continues where the last flush ended. The error is [ErrInUse] if the spool is already
// open. A spool of another cluster is refused.
func OpenSpool(path string, cfg SpoolConfig) (*Spool, error) {
	return openSpool(&disk{path: path}, cfg)
}

func openSpool(d *disk, cfg SpoolConfig) (_ *Spool, err error) {
	if err := checkSegmentSize(cfg.SegmentSize); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return nil, failed(err)
	}
	s := &Spool{cfg: cfg, disk: d, dir: OpenDir(d.path, cfg.SegmentSize, cfg.System)}
	s.dir.end = &s.end
	s.lock, err = d.lock()
	if err != nil {
		return nil, failed(err)
	}
	err = d.removeTemporary()
	if err == nil {
		err = s.openControl()
	}
	if err == nil {
		err = s.recallFloor()
	}
	if err == nil {
		err = s.loadLocked()
	}
	if err != nil {
		return nil, failed(errors.Join(err, s.release()))
	}
	return s, nil
}

// recallFloor sets the floor from the saved slots, so that a restart does not remove WAL that the
// slots need. The next call of SetFloor replaces this floor.
func (s *Spool) recallFloor() error {
	slots, err := s.LoadSlots()
	for _, at := range slots {
		if at != 0 && (s.floor == 0 || at < s.floor) {
			s.floor = at
		}
	}
	return err
}

// release closes all files and unlocks the directory.
func (s *Spool) release() error {
	errs := []error{s.dir.Close()}
	for _, f := range []*os.File{s.file, s.controlFile, s.lock} {
		if f != nil {
			errs = append(errs, f.Close())
		}
	}
	return errors.Join(errs...)
}

// Close flushes the written WAL and closes the spool. Reads of Dir then fail.
func (s *Spool) Close() error {
	_, err := s.Sync()
	s.writing.Lock()
	defer s.writing.Unlock()
	s.syncing.Lock()
	defer s.syncing.Unlock()
	s.mu.Lock()
	again := s.closed
	s.closed = true
	s.mu.Unlock()
	if again {
		return nil
	}
	return errors.Join(err, failed(s.release()))
}

// Dir returns the directory for readers. They see WAL as soon as it is written, even before
// it is flushed.
func (s *Spool) Dir() *Dir { return s.dir }

// Position returns the end of the spool, where the next Write must begin. It is zero until
// the first Reset.
func (s *Spool) Position() wal.Position {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.written
}

// Flushed returns the end of the WAL that survives a crash.
func (s *Spool) Flushed() wal.Position {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.control.Flushed
}

// Write appends p to the spool's current timeline. The caller also passes the position of the first
// byte, which must be the end of the spool. After an error, part of p may have been written, or
// earlier WAL that was not flushed may be lost. Position then returns where to continue.
func (s *Spool) Write(at wal.LSN, p []byte) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	if err := s.ready(); err != nil {
		return failed(err)
	}
	pos := s.Position()
	switch {
	case pos.LSN == 0:
		return fmt.Errorf("walfile: write at %s: the spool is empty, call Reset first", at)
	case at != pos.LSN:
		return fmt.Errorf("walfile: write at %s does not continue the spool, which ends at %s", at, pos.LSN)
	}
	if err := s.checkPages(p, pos); err != nil {
		return err
	}
	for len(p) > 0 {
		n, err := s.append(p)
		if err != nil {
			return failed(err)
		}
		p = p[n:]
	}
	return nil
}

// checkPages returns an error if a page that begins in p has an invalid header. Readers could not
// read such a page later.
func (s *Spool) checkPages(p []byte, pos wal.Position) error {
	end := pos.LSN + wal.LSN(len(p))
	for page := pageStart(pos.LSN + wal.PageSize - 1); page+shortHeader <= end; page += wal.PageSize {
		header := p[page-pos.LSN:]
		var reason string
		first := uint64(page)%uint64(s.cfg.SegmentSize) == 0
		switch {
		case !first && isFiller(header):
		case pageAddress(header) != page:
			reason = fmt.Sprintf("has the address %s", pageAddress(header))
		case first && len(header) >= longHeader:
			reason = badLongHeader(header, pos.Timeline, s.cfg.SegmentSize, s.cfg.System)
		default:
			reason = badHeader(header, pos.Timeline)
		}
		if reason != "" {
			id := segmentID{number: uint64(page) / uint64(s.cfg.SegmentSize), timeline: pos.Timeline}
			return &PageError{Path: s.disk.file(id.name(s.cfg.SegmentSize)), LSN: page, Reason: reason}
		}
	}
	return nil
}

// append writes the first part of p, up to the end of the segment, and completes the
// segment if it is full. The caller must hold s.writing.
func (s *Spool) append(p []byte) (int, error) {
	pos := s.Position()
	offset := s.dir.offset(pos.LSN)
	p = p[:min(int64(len(p)), s.cfg.SegmentSize-offset)]
	if s.file == nil {
		if err := s.begin(pos); err != nil {
			return 0, err
		}
	}
	if err := s.disk.writeAt(s.file, p, offset); err != nil {
		return 0, err
	}
	s.mu.Lock()
	s.written.LSN += wal.LSN(len(p))
	s.end.Store(uint64(s.written.LSN))
	s.kept[len(s.kept)-1].size = offset + int64(len(p))
	s.mu.Unlock()
	if offset+int64(len(p)) == s.cfg.SegmentSize {
		return len(p), s.complete()
	}
	return len(p), nil
}

// begin creates the file of the segment that begins at pos.
func (s *Spool) begin(pos wal.Position) error {
	id := s.segmentAt(pos)
	id.partial = true
	s.syncing.Lock()
	defer s.syncing.Unlock()
	f, err := s.disk.create(id.name(s.cfg.SegmentSize))
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.file, s.fresh = f, true
	s.kept = append(s.kept, keptSegment{segmentID: id})
	return nil
}

// segmentAt returns the segment of the byte at pos.
func (s *Spool) segmentAt(pos wal.Position) segmentID {
	return segmentID{number: uint64(pos.LSN) / uint64(s.cfg.SegmentSize), timeline: pos.Timeline}
}

// complete gives the open segment, which is full, its final name.
func (s *Spool) complete() error {
	s.syncing.Lock()
	defer s.syncing.Unlock()
	if err := s.completeLocked(); err != nil {
		return s.reloadLocked(err)
	}
	s.retainLocked()
	return nil
}

func (s *Spool) completeLocked() error {
	if err := s.disk.sync(s.file); err != nil {
		return err
	}
	s.mu.Lock()
	id, c := s.kept[len(s.kept)-1].segmentID, s.control
	c.Flushed = s.written
	s.mu.Unlock()
	partial := id.name(s.cfg.SegmentSize)
	id.partial = false
	if err := s.disk.rename(partial, id.name(s.cfg.SegmentSize)); err != nil {
		return err
	}
	if err := s.saveControlLocked(c); err != nil {
		return err
	}
	err := s.file.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.file, s.fresh = nil, false
	s.kept[len(s.kept)-1].segmentID = id
	return err
}

// Sync flushes all WAL that was written before the call, and returns the end of the flushed WAL. If
// the device reports an error, it is unknown which part of the new WAL has reached the disk. Sync
// then discards all WAL that was not flushed before, and Position returns the end of the flushed
// WAL.
func (s *Spool) Sync() (wal.LSN, error) {
	err := s.flush()
	if err == nil {
		return s.Flushed().LSN, nil
	}
	s.writing.Lock()
	defer s.writing.Unlock()
	if reloadErr := s.ready(); reloadErr != nil && !errors.Is(err, reloadErr) {
		err = errors.Join(err, reloadErr)
	}
	return s.Flushed().LSN, failed(err)
}

func (s *Spool) flush() error {
	s.syncing.Lock()
	defer s.syncing.Unlock()
	return s.flushLocked()
}

// errStale reports that an earlier operation failed, so the files must be loaded again
// before a flush.
var errStale = errors.New("an earlier operation failed")

func (s *Spool) flushLocked() error {
	s.mu.Lock()
	file, fresh, c, written := s.file, s.fresh, s.control, s.written
	stale, closed := s.stale, s.closed
	s.mu.Unlock()
	switch {
	case closed:
		return fs.ErrClosed
	case stale:
		return errStale
	case written == c.Flushed:
		return nil
	}
	err := s.disk.sync(file)
	if err == nil && fresh {
		err = s.disk.syncNames()
	}
	s.mu.Lock()
	s.stale = err != nil
	s.fresh = s.fresh && err != nil
	s.mu.Unlock()
	if err != nil {
		return err
	}
	c.Flushed = written
	return s.saveControlLocked(c)
}

// ready loads the files again if necessary. The caller must hold s.writing.
func (s *Spool) ready() error {
	s.mu.Lock()
	stale, closed := s.stale, s.closed
	s.mu.Unlock()
	if closed {
		return fs.ErrClosed
	}
	if !stale {
		return nil
	}
	s.syncing.Lock()
	defer s.syncing.Unlock()
	return s.reloadLocked(nil)
}

// reloadLocked loads the files again after an operation has failed. The spool then ends at the
// flushed position. reloadLocked returns cause, the error of the operation, together with any
// further errors. The caller must hold s.writing and s.syncing.
func (s *Spool) reloadLocked(cause error) error {
	s.mu.Lock()
	s.stale = true
	s.mu.Unlock()
	return errors.Join(cause, s.loadLocked())
}
