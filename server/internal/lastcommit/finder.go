package lastcommit

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// A Server is one run of a primary. The zero Server means that there is none.
type Server struct {
	Dir         string // pg_wal
	SegmentSize wal.SegmentSize
	Timeline    wal.Timeline
	Started     int64 // differs between two runs, because the data may have been replaced in between
}

const (
	// readSize is the most WAL in one read.
	readSize = 256 << 10
	// backlogLimit is the most WAL that Find reads itself. Its caller is about to request a lease.
	backlogLimit = 64 << 20

	// Times between two rounds of Run, after a round with new WAL and after one without.
	busyInterval = 50 * time.Millisecond
	idleInterval = 400 * time.Millisecond
)

// A Finder follows the WAL of one server at a time. The zero Finder is ready, and safe for concurrent use.
type Finder struct {
	mu      sync.Mutex
	server  Server
	decoder *wal.Decoder // nil before the first read, and after a failure
	decoded bool         // decoder has returned a record
	last    wal.LSN      // if decoded: no commit in the decoded WAL ends after it
	buffer  []byte
}

// Run reads the WAL soon after it was flushed, so that little is left for Find. It returns when ctx ends.
func (f *Finder) Run(ctx context.Context, flushed func() (Server, wal.LSN)) {
	var before wal.LSN
	for interval := idleInterval; wait.For(ctx, wait.Next(interval)) == nil; {
		server, end := flushed()
		interval = idleInterval
		if end != before {
			interval = busyInterval
		}
		before = end
		for more := true; more && ctx.Err() == nil; {
			f.mu.Lock()
			more = f.readLocked(server, end)
			f.mu.Unlock()
		}
	}
}

// Find returns a position after which no commit ends in the server's WAL up to flushed. It is the end of a complete record.
// Find returns 0 if it knows none, as inside a record whose beginning it has not read.
func (f *Finder) Find(server Server, flushed wal.LSN) wal.LSN {
	f.mu.Lock()
	defer f.mu.Unlock()
	for more := true; more; {
		more = f.readLocked(server, flushed) && f.decoder.Position().Behind(flushed) <= backlogLimit
	}
	if !f.decoded || f.decoder.Position() < flushed {
		return 0
	}
	return min(f.last, flushed)
}

// readLocked decodes the next piece of the WAL before end, and reports whether there is more. After a failure, the
// next call leaves out all but the last page.
func (f *Finder) readLocked(server Server, end wal.LSN) (more bool) {
	if server != f.server {
		f.server, f.decoder, f.decoded = server, nil, false
	}
	if server.SegmentSize == 0 || end == 0 {
		return false
	}
	if f.decoder == nil {
		f.decoder = wal.NewDecoder((end - 1).PageStart())
	}
	if f.decoder.Position() >= end {
		return false
	}
	if err := f.decodeLocked(end); err != nil {
		f.decoder, f.decoded = nil, false
		return false
	}
	return f.decoder.Position() < end
}

// decodeLocked decodes the result of one read.
func (f *Finder) decodeLocked(end wal.LSN) error {
	if f.buffer == nil {
		f.buffer = make([]byte, readSize)
	}
	at, size := f.decoder.Position(), f.server.SegmentSize
	data := f.buffer[:min(end, size.End(at), at+readSize)-at]
	file, err := os.Open(filepath.Join(f.server.Dir, size.Name(f.server.Timeline, at)))
	if err != nil {
		return err
	}
	defer file.Close()                                                     //nolint:errcheck // only read
	if _, err := file.ReadAt(data, int64(at-size.Start(at))); err != nil { //nolint:gosec // within a segment
		return err
	}
	f.decoder.Feed(data)
	for r := f.decoder.Next(); r != nil; r = f.decoder.Next() {
		if !f.decoded {
			f.decoded, f.last = true, r.LSN // the record before it may be a commit
		}
		if r.IsOutcome() {
			f.last = r.End
		}
	}
	return f.decoder.Err()
}
