package walfile

import (
	"slices"

	"github.com/heliosdb/helios/wal"
)

// SpoolStats describes the content of a spool.
type SpoolStats struct {
	Bytes   int64   // size of the segment files
	Oldest  wal.LSN // position of the first byte; zero if there is none
	Written wal.LSN // end of the WAL; zero if the spool is empty
	Flushed wal.LSN // end of the WAL that survives a crash
	Files   int     // number of segment files
	Syncs   int64   // flushes to the device since the spool was opened
	Lost    int64   // bytes that were flushed, but were missing or damaged when the files were checked
	Stuck   error   // error of the last attempt to remove old segments; nil if it succeeded
}

// Stats returns the current values.
func (s *Spool) Stats() SpoolStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := SpoolStats{
		Written: s.written.LSN, Flushed: s.control.Flushed.LSN, Files: len(s.kept),
		Syncs: s.disk.syncs.Load(), Lost: s.lost, Stuck: s.stuck,
	}
	for _, k := range s.kept {
		st.Bytes += k.size
	}
	if len(s.kept) > 0 {
		st.Oldest = s.kept[0].start(s.cfg.SegmentSize)
	}
	return st
}

// oldest returns the position of the first byte, or the spool's end if it is empty.
func (s *Spool) oldest() wal.LSN {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.kept) == 0 {
		return s.written.LSN
	}
	return s.kept[0].start(s.cfg.SegmentSize)
}

// SetFloor sets the position from which on the spool's WAL is still needed. To keep this WAL, the
// spool may become larger than Keep, but not larger than MaxKeep. Zero means that no WAL is needed.
func (s *Spool) SetFloor(lsn wal.LSN) {
	s.syncing.Lock()
	defer s.syncing.Unlock()
	s.mu.Lock()
	s.floor = lsn
	s.mu.Unlock()
	s.retainLocked()
}

// retainLocked removes old segments beyond the limits. If removing fails, the next call
// tries again. The caller must hold s.syncing.
func (s *Spool) retainLocked() {
	s.mu.Lock()
	n := surplus(s.kept, s.floor, s.cfg)
	victims := s.kept[:n]
	stale := s.stale || s.closed
	s.mu.Unlock()
	if stale {
		return
	}
	removed := 0
	var err error
	for _, v := range victims {
		if err = s.disk.remove(v.name(s.cfg.SegmentSize)); err != nil {
			break
		}
		removed++
		s.dir.drop(func(o *segment) bool { return o.id.number == v.number })
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.kept = slices.Clone(s.kept[removed:])
	s.stuck = failed(err)
}

// surplus returns how many files to remove, counted from the oldest. All files of a segment
// are removed together, and the last segment stays.
func surplus(kept []keptSegment, floor wal.LSN, cfg SpoolConfig) int {
	total := int64(0)
	for _, k := range kept {
		total += k.size
	}
	gone := 0
	for i := 0; i < len(kept); {
		next := i
		var size int64
		for ; next < len(kept) && kept[next].number == kept[i].number; next++ {
			size += kept[next].size
		}
		limit := cfg.Keep
		if floor != 0 && kept[i].start(cfg.SegmentSize)+wal.LSN(cfg.SegmentSize) > floor {
			limit = max(cfg.Keep, cfg.MaxKeep)
		}
		if next == len(kept) || total <= limit {
			break
		}
		total -= size
		gone, i = next, next
	}
	return gone
}
