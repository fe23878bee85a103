package walfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/heliosdb/helios/wal"
)

// change calls the function do while no other goroutine can change the spool's position.
// Afterwards it loads the files again, even if do has failed.
func (s *Spool) change(do func() error) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	if err := s.ready(); err != nil {
		return failed(err)
	}
	s.syncing.Lock()
	defer s.syncing.Unlock()
	return failed(s.reloadLocked(do()))
}

// Reset empties the spool. The spool then begins at the given position, which must be the start of
// a segment. It removes all segments and history files, so that a restore_command does not find
// files of an abandoned branch. The caller must save the histories of timeline t and its ancestors
// again with SaveHistory.
func (s *Spool) Reset(at wal.LSN, t wal.Timeline) error {
	if at == 0 || t == 0 || s.dir.offset(at) != 0 {
		return fmt.Errorf("walfile: a spool cannot begin at %s on timeline %s: want the start of a segment", at, t)
	}
	return s.change(func() error {
		if err := s.removeHistories(); err != nil {
			return err
		}
		return s.moveLocked(at, wal.Position{Timeline: t, LSN: at})
	})
}

// moveLocked records new start and end positions. WAL after the end position is cut off when
// the files are loaded again.
func (s *Spool) moveLocked(start wal.LSN, end wal.Position) error {
	c := s.control
	c.Start, c.Flushed = start, end
	return s.saveControlLocked(c)
}

func (s *Spool) removeHistories() error {
	entries, err := os.ReadDir(s.disk.path)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if isHistoryName(e.Name()) {
			if err := s.disk.remove(e.Name()); err != nil {
				return err
			}
		}
	}
	return nil
}

// Truncate removes the WAL after a position, which must be on the current timeline. It flushes the
// WAL that remains.
func (s *Spool) Truncate(at wal.LSN) error {
	return s.change(func() error {
		if err := s.flushLocked(); err != nil {
			return err
		}
		return s.truncateLocked(at)
	})
}

// truncateLocked removes the WAL after a position. The caller must have flushed all WAL.
func (s *Spool) truncateLocked(at wal.LSN) error {
	oldest, end := s.oldest(), s.control.Flushed
	if at < oldest || at > end.LSN || end.LSN == 0 {
		return fmt.Errorf("truncate at %s: the spool has WAL from %s to %s", at, oldest, end.LSN)
	}
	h, err := s.dir.pastOf(end.Timeline)
	if err != nil {
		return err
	}
	if begin, ok := h.Begin(end.Timeline); ok && at < begin {
		return fmt.Errorf("truncate at %s: timeline %s begins at %s", at, end.Timeline, begin)
	}
	if at == end.LSN {
		return nil
	}
	return s.moveLocked(s.control.Start, wal.Position{Timeline: end.Timeline, LSN: at})
}

// SwitchTimeline ends the current timeline at a position and continues with timeline t. It saves
// the history file of t, and removes later WAL of the old timeline. As in PostgreSQL, the segment
// in which t begins is copied to a file of t. The old timeline's file remains as a .partial file
// that ends at the switch.
func (s *Spool) SwitchTimeline(t wal.Timeline, at wal.LSN, historyFile []byte) error {
	h, err := wal.ParseHistory(t, historyFile)
	if err != nil {
		return err
	}
	if begin, ok := h.Begin(t); !ok || begin != at {
		return fmt.Errorf("walfile: switch to timeline %s at %s: its history says %s", t, at, begin)
	}
	return s.change(func() error {
		if err := s.flushLocked(); err != nil {
			return err
		}
		if old := s.control.Flushed.Timeline; t <= old || old == 0 {
			return fmt.Errorf("switch to timeline %s: the spool is on timeline %s", t, old)
		}
		if err := s.truncateLocked(at); err != nil {
			return err
		}
		if err := s.loadLocked(); err != nil { // truncates the file
			return err
		}
		if err := s.disk.replace(historyName(t), bytes.NewReader(historyFile)); err != nil {
			return err
		}
		if err := s.copyTailLocked(wal.Position{Timeline: t, LSN: at}); err != nil {
			return err
		}
		return s.moveLocked(s.control.Start, wal.Position{Timeline: t, LSN: at})
	})
}

// copyTailLocked copies the last segment of the old timeline to a file of the new timeline, up
// to the position at which the new timeline begins (XLogInitNewTimeline in xlog.c). The copy is
// ignored until the control file has the new timeline.
func (s *Spool) copyTailLocked(begin wal.Position) error {
	offset := s.dir.offset(begin.LSN)
	if offset == 0 {
		return nil
	}
	from := s.segmentAt(s.control.Flushed).name(s.cfg.SegmentSize)
	f, err := os.Open(s.disk.file(from + partialSuffix))
	if errors.Is(err, os.ErrNotExist) {
		f, err = os.Open(s.disk.file(from))
	}
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // only read
	to := s.segmentAt(begin)
	to.partial = true
	return s.disk.replace(to.name(s.cfg.SegmentSize), io.NewSectionReader(f, 0, offset))
}

// SaveHistory saves the history file of a timeline for [Dir.History]. A standby on an older
// timeline requests the files of all timelines that follow.
func (s *Spool) SaveHistory(t wal.Timeline, historyFile []byte) error {
	if _, err := wal.ParseHistory(t, historyFile); err != nil {
		return err
	}
	s.syncing.Lock()
	defer s.syncing.Unlock()
	return failed(s.disk.replace(historyName(t), bytes.NewReader(historyFile)))
}
