package pgctl

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
	"github.com/heliosdb/helios/wal"
)

// A Progress says how much of the WAL since the last checkpoint was read or replayed.
type Progress struct {
	Done int64 // in bytes
	Most int64 // upper bound of the total: pg_wal also has segments that are not written yet
}

// A Scan is the state of the search for the end of a stopped server's WAL.
type Scan struct {
	Progress

	Active  bool
	MovedAt time.Time // when it last read WAL; zero if there has been no search
}

// Scan returns the state of the running or the last search. It does no I/O.
func (i *Instance) Scan() Scan {
	i.ends.mu.Lock()
	defer i.ends.mu.Unlock()
	return i.ends.scan
}

// An endFinder finds the end of a stopped server's WAL. That reads all WAL since the last checkpoint, which
// may take minutes. So it keeps the result while the files are unchanged. It is safe for concurrent use.
type endFinder struct {
	reader walReader
	server func() *postmaster.Process // returns the postmaster that ran last; nil if there was none

	turn chan struct{} // holds one element during a search, and guards last
	last foundEnd

	mu   sync.Mutex
	scan Scan
}

// A foundEnd is the result of a search, with everything that it depends on.
type foundEnd struct {
	control ControlData
	server  *postmaster.Process
	files   []walEntry

	end     wal.Position
	err     error
	retryAt time.Time // when err no longer counts, because its cause may have passed
}

// A walEntry is a file in pg_wal.
type walEntry struct {
	name     string
	size     int64
	modified int64 // in nanoseconds since 1970
}

// stampTick is the time in which two writes to a file may get the same time stamp.
const stampTick = 50 * time.Millisecond

// errorMemory is how long a failed search is not repeated, in multiples of its duration.
const errorMemory = 10

// find returns the end of the WAL. c is the content of pg_control.
func (f *endFinder) find(ctx context.Context, c ControlData) (wal.Position, error) {
	select {
	case f.turn <- struct{}{}:
		defer func() { <-f.turn }()
	case <-ctx.Done():
		return wal.Position{}, context.Cause(ctx)
	}
	files, err := f.reader.entries()
	if err != nil {
		return wal.Position{}, err
	}
	now, began := foundEnd{control: c, server: f.server(), files: files}, time.Now()
	unchanged := f.last.control == c && f.last.server == now.server && slices.Equal(f.last.files, files)
	if unchanged && (f.last.err == nil || began.Before(f.last.retryAt)) {
		return f.last.end, f.last.err
	}
	now.end, now.err = f.search(ctx, c, walAhead(c, files))
	now.retryAt = time.Now().Add(errorMemory * time.Since(began))
	isFresh := func(e walEntry) bool { return time.Since(time.Unix(0, e.modified)).Abs() < stampTick }
	if ctx.Err() == nil && !slices.ContainsFunc(files, isFresh) {
		f.last = now
	}
	return now.end, now.err
}

// search reads the WAL and records its progress. It ends if the server starts.
func (f *endFinder) search(ctx context.Context, c ControlData, most int64) (wal.Position, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	noted := c.Redo
	note := func(active bool) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.scan = Scan{Progress: progressAt(c.Redo, noted, most), Active: active, MovedAt: time.Now()}
	}
	note(true)
	defer note(false)
	return f.reader.walEndEach(ctx, c, func(r *wal.Record) {
		if r.End >= noted && r.End < noted+scanChunk { // it goes back for an older timeline
			return
		}
		noted = r.End
		note(true)
		if p := f.server(); p != nil && p.Alive() {
			cancel(errRunning)
		}
	})
}

// progressAt returns the progress of work that began at redo.
func progressAt(redo, at wal.LSN, most int64) Progress {
	done := int64(max(at, redo) - redo) //nolint:gosec // less than the size of a disk
	return Progress{Done: done, Most: max(most, done)}
}

// entries lists the files in pg_wal.
func (w walReader) entries() ([]walEntry, error) {
	all, err := os.ReadDir(filepath.Join(w.dir, "pg_wal"))
	if err != nil {
		return nil, err
	}
	var files []walEntry
	for _, e := range all {
		switch info, err := e.Info(); {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return nil, err
		case !info.IsDir():
			files = append(files, walEntry{e.Name(), info.Size(), info.ModTime().UnixNano()})
		}
	}
	return files, nil
}

// walAhead returns the bytes from the last checkpoint to the end of the last segment.
func walAhead(c ControlData, files []walEntry) int64 {
	end := c.Redo
	for _, e := range files {
		if _, start, err := c.SegmentSize.Parse(e.name); err == nil {
			end = max(end, c.SegmentSize.End(start))
		}
	}
	return progressAt(c.Redo, end, 0).Done
}
