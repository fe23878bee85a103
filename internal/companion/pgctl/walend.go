package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/heliosdb/helios/internal/companion/disk"
	"github.com/heliosdb/helios/internal/relay/walfile"
	"github.com/heliosdb/helios/wal"
)

// A walReader reads pg_wal of a data directory or of a copy. It changes nothing.
type walReader struct {
	dir string // the data directory
}

// WALEnd returns the end of the WAL of a stopped server: the end of the last complete
// record after the latest checkpoint. It ignores an incomplete record and everything
// after it, as recovery does.
//
// The WAL of a former primary ends on the timeline of its checkpoint, even if there are history
// files of newer timelines. The WAL of a replica may continue on a newer timeline. That is the case
// if the replica has received WAL of the newer timeline, and if all WAL that it has replayed is
// part of the history of that timeline.
//
// The result is kept while the files are unchanged. [Instance.Scan] shows the progress of the search.
func (i *Instance) WALEnd(ctx context.Context) (wal.Position, error) {
	if i.Running() {
		return wal.Position{}, i.failed(errRunning)
	}
	c, err := i.ControlData(ctx)
	if err != nil {
		return wal.Position{}, err
	}
	end, err := i.ends.find(ctx, c)
	return end, i.failed(err)
}

// ReceivedWAL returns the end of the WAL in the files of a running replica. It needs no
// connection to the server, and more WAL may arrive meanwhile. For a base backup that has yet to get its
// WAL, it returns where its checkpoint began.
func (i *Instance) ReceivedWAL(ctx context.Context) (wal.Position, error) {
	c, err := i.ControlData(ctx)
	if err != nil {
		return wal.Position{}, err
	}
	end, err := i.reader.walEnd(ctx, c)
	if errors.Is(err, errUnrecovered) {
		return wal.Position{Timeline: c.Timeline, LSN: c.Redo}, nil
	}
	return end, i.failed(err)
}

// openWAL returns the server's own pg_wal.
func (w walReader) openWAL(c ControlData) *walfile.Dir {
	return walfile.OpenDir(filepath.Join(w.dir, "pg_wal"), int64(c.SegmentSize), c.SystemID)
}

func (w walReader) walEnd(ctx context.Context, c ControlData) (wal.Position, error) {
	return w.walEndEach(ctx, c, func(*wal.Record) {})
}

// walEndEach is like walEnd, and calls each for every record that it reads.
func (w walReader) walEndEach(ctx context.Context, c ControlData, each func(*wal.Record)) (wal.Position, error) {
	dir := w.openWAL(c)
	defer dir.Close() //nolint:errcheck // only read
	timelines, err := w.timelinesAhead(c)
	if err != nil {
		return wal.Position{}, err
	}
	for _, t := range timelines {
		h, err := historyOf(dir, t)
		if err != nil {
			return wal.Position{}, err
		}
		if t != c.Reached() && !c.follows(h, t) {
			continue
		}
		end, err := scanRecords(ctx, dir, c, h, t, each)
		if err != nil {
			return wal.Position{}, err
		}
		// A replica that has only the history file of t is still at the end of t's
		// parent.
		if begin, _ := h.Begin(t); t == c.Reached() || end.LSN > begin {
			return end, w.checkEnd(c, end)
		}
	}
	return wal.Position{}, fmt.Errorf("there is no WAL of timeline %s", c.Reached())
}

// withoutUnreplayed returns the state of a stopped server's files up to the end of the timeline
// that its data files have reached. It leaves out the WAL of newer timelines. A replica may have
// received such WAL, but no data file contains changes from it: before a replica writes a change to
// disk, it notes the position in pg_control as the minimum recovery point.
func (w walReader) withoutUnreplayed(ctx context.Context, c ControlData) (LocalData, error) {
	dir := w.openWAL(c)
	defer dir.Close() //nolint:errcheck // only read
	h, err := historyOf(dir, c.Reached())
	if err != nil {
		return LocalData{}, err
	}
	end, err := scanLog(ctx, dir, c, h, c.Reached())
	if err != nil {
		return LocalData{}, err
	}
	return LocalData{SystemID: c.SystemID, Position: end, History: h}, w.checkEnd(c, end)
}

// follows reports whether all data in the files of a replica is part of the history of
// timeline t.
func (c ControlData) follows(h wal.History, t wal.Timeline) bool {
	return h.Ancestor(c.Reached(), t) &&
		h.Holds(wal.Position{Timeline: c.Timeline, LSN: c.Checkpoint}, t) == wal.Kept &&
		h.Holds(c.MinRecovery, t) == wal.Kept
}

// errUnrecovered means that the WAL is incomplete, as is normal for a backup of a program such as pgBackRest.
var errUnrecovered = errors.New("the data is a base backup that has yet to get its WAL, from the archive or the primary")

// checkEnd returns an error if the WAL ends before a position that the files are known to
// include. Some WAL is then missing.
func (w walReader) checkEnd(c ControlData, end wal.Position) error {
	if end.LSN < c.Checkpoint || end.LSN < c.MinRecovery.LSN {
		if c.BackupStart != 0 || disk.HasEntry(w.dir, backupLabel) {
			return errUnrecovered
		}
		return fmt.Errorf("the WAL ends at %s, before the checkpoint at %s or the end of recovery at %s: segments in pg_wal are missing or damaged",
			end, c.Checkpoint, c.MinRecovery.LSN)
	}
	return nil
}

// timelinesAhead returns the timelines on which the WAL may end, newest first. For a
// replica these are the timeline that its data files have reached, and all newer ones with a
// history file.
func (w walReader) timelinesAhead(c ControlData) ([]wal.Timeline, error) {
	found := []wal.Timeline{c.Reached()}
	if !c.State.Replica() {
		return found, nil
	}
	entries, err := os.ReadDir(filepath.Join(w.dir, "pg_wal"))
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if t, ok := timelineOfHistory(e.Name()); ok && t > c.Reached() {
			found = append(found, t)
		}
	}
	slices.Sort(found)
	slices.Reverse(found)
	return found, nil
}

// timelineOfHistory returns the timeline of a history file in pg_wal, by its name. It
// returns false for other files.
func timelineOfHistory(name string) (wal.Timeline, bool) {
	number, ok := strings.CutSuffix(name, ".history")
	t, err := strconv.ParseUint(number, 16, 32)
	return wal.Timeline(t), ok && err == nil
}

// historyOf returns the history of a timeline from its file in dir. If there is no file, the history
// is empty. This is the case for timeline 1, and for the timeline on which the server began.
func historyOf(dir *walfile.Dir, t wal.Timeline) (wal.History, error) {
	file, err := dir.History(t)
	if errors.Is(err, walfile.ErrNotKept) || errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return wal.ParseHistory(t, file)
}

// scanChunk is the number of bytes that are read at once.
const scanChunk = 1 << 20

// scanLog decodes the WAL from the latest checkpoint on, along the history of timeline t,
// and returns the end of the last complete record.
func scanLog(ctx context.Context, dir *walfile.Dir, c ControlData, h wal.History, t wal.Timeline) (wal.Position, error) {
	return scanRecords(ctx, dir, c, h, t, func(*wal.Record) {})
}

// scanRecords is like scanLog, and calls each for every record.
func scanRecords(ctx context.Context, dir *walfile.Dir, c ControlData, h wal.History, t wal.Timeline, each func(*wal.Record)) (wal.Position, error) {
	d := wal.NewDecoder(c.Redo.PageStart())
	chunk := make([]byte, scanChunk)
	var end wal.Position
	var last wal.LSN // end of the segment, after a SWITCH record; otherwise 0
	for at := c.Redo.PageStart(); ; {
		if ctx.Err() != nil {
			return end, context.Cause(ctx)
		}
		n, err := dir.ReadAt(chunk[:bytesToSwitch(h, t, at)], at, walfile.TimelinesAt(h, t, at, int64(c.SegmentSize))...)
		if n == 0 || err != nil {
			if err := endOfFiles(err); err != nil || last <= at {
				return end, err
			}
			// The rest of the segment is empty. ReadAt skips it only if the next segment is on the
			// same timeline.
			at, d = last, wal.NewDecoder(last)
			continue
		}
		d.Feed(chunk[:n])
		for r := d.Next(); r != nil; r = d.Next() {
			if r.LSN >= c.Redo {
				each(r)
				end, last = wal.Position{Timeline: writerOf(h, t, r.LSN), LSN: r.End}, 0
				if r.IsSwitch() {
					last = r.End
				}
			}
		}
		if _, unknown := errors.AsType[*wal.VersionError](d.Err()); unknown {
			return end, d.Err()
		}
		if d.Err() != nil {
			return end, nil //nolint:nilerr // the WAL ends at an incomplete record
		}
		at += wal.LSN(n)
	}
}

// endOfFiles returns nil if err means that there is no more WAL.
func endOfFiles(err error) error {
	if walfile.IsEnd(err) {
		return nil
	}
	return err
}

// bytesToSwitch returns the number of bytes to read before the next timeline begins.
func bytesToSwitch(h wal.History, t wal.Timeline, at wal.LSN) int {
	for _, s := range h {
		if s.Timeline <= t && s.LSN > at {
			return int(min(scanChunk, s.LSN-at))
		}
	}
	return scanChunk
}

// writerOf returns the timeline that wrote the WAL at a position in the history of t.
func writerOf(h wal.History, t wal.Timeline, at wal.LSN) wal.Timeline {
	for _, s := range slices.Backward(h) {
		if s.Timeline <= t && s.LSN <= at {
			return s.Timeline
		}
	}
	if len(h) > 0 {
		return max(1, h[0].Timeline-1)
	}
	return t
}

// readHistory reads the history of a timeline from the server's own files.
func (w walReader) readHistory(t wal.Timeline) (wal.History, error) {
	file, err := os.ReadFile(filepath.Join(w.dir, "pg_wal", t.HistoryFile()))
	if err != nil {
		if disk.Gone(err) {
			return nil, nil
		}
		return nil, err
	}
	return wal.ParseHistory(t, file)
}
