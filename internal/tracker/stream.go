package tracker

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// Path is the route of the stream.
const Path = "/v1/tables"

// A driver may send these headers. A tracker that ignores them sends lines that are as safe.
const (
	// With "Upgrade: askingProtocol" and the answer 101, the lines follow without HTTP's framing. Each byte that the driver sends
	// then asks for the next change, and for all within askedFor: the tracker may get the ask before the primary gets the
	// position query. Otherwise only heartbeats are sent. So an instance that seldom reads costs little.
	askingProtocol = "helios-tables"
	askedFor       = 2 * time.Millisecond

	// databaseHeader has the OID of the driver's database. The floor then leaves out what cannot affect reads of its tables.
	databaseHeader = "Helios-Database"
)

// An Update is one line of the stream. The first one has all positions, and later ones those that have changed.
type Update struct {
	SystemID uint64       `json:"system_id,string,omitempty"` // only in the first line
	Timeline wal.Timeline `json:"timeline,omitempty"`         // likewise
	Decoded  wal.LSN      `json:"decoded"`
	Floor    wal.LSN      `json:"floor"`
	Commits  []Commit     `json:"commits,omitempty"`
}

// A Commit is the end of the last commit that has changed a file of a bucket.
type Commit struct {
	Bucket Bucket  `json:"slot"`
	LSN    wal.LSN `json:"lsn"`
}

const (
	heartbeat    = 500 * time.Millisecond // the longest time between two lines
	writeTimeout = 10 * time.Second
	// pausePerListener limits the lines of all streams that are not asked for to 20,000 in a second.
	pausePerListener = 50 * time.Microsecond
)

// ErrUnavailable is the error of Stream if the service cannot tell the tables of commits yet, or has too many listeners.
var ErrUnavailable = errors.New("the tracker of tables is not ready: it needs WAL with a list of the running transactions, which the primary writes every 15 s")

// A stream is the state of one listener. It has no queue: a slow driver gets several changes in one line.
type stream struct {
	service  *Service
	reading  *reading
	database uint32 // 0 for all
	line     Update
	changed  <-chan struct{} // closed when there is more to tell than in line
}

// Stream is like StreamFor, for a request without headers.
func (s *Service) Stream(ctx context.Context, w http.ResponseWriter) error {
	return s.StreamFor(ctx, w, nil)
}

// StreamFor answers a request for [Path] that has the given headers. It ends with the reading, or when ctx ends. If it returns an
// error, it has written nothing.
func (s *Service) StreamFor(ctx context.Context, w http.ResponseWriter, header http.Header) error {
	if !s.enter() {
		return ErrUnavailable
	}
	defer s.leave()
	r := s.awaitReading(ctx)
	if r == nil {
		return ErrUnavailable
	}
	st := &stream{service: s, reading: r, line: Update{SystemID: r.system, Timeline: r.timeline}}
	if oid, err := strconv.ParseUint(header.Get(databaseHeader), 10, 32); err == nil {
		st.database = uint32(oid)
	}
	if header.Get("Upgrade") == askingProtocol {
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			s.asking.serve(conn, func() { st.answer(ctx, conn) })
			return nil
		}
	}
	st.push(ctx, w)
	return nil
}

// send writes the next line, and reports whether the stream goes on.
func (st *stream) send(lines *json.Encoder) bool {
	st.changed = st.service.update(st.reading, st.database, &st.line)
	goesOn := st.changed != nil && lines.Encode(&st.line) == nil
	st.line.SystemID, st.line.Timeline = 0, 0
	return goesOn
}

// awaitNews returns when there is more to tell, when a heartbeat is due, or when ctx ends.
func (st *stream) awaitNews(ctx context.Context, beat <-chan time.Time) {
	select {
	case <-st.changed:
	case <-beat:
	case <-ctx.Done():
	}
}

// push sends each change.
func (st *stream) push(ctx context.Context, w http.ResponseWriter) {
	w.Header().Set("Content-Type", "application/x-ndjson")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Accel-Buffering", "no")
	control, lines, beat := http.NewResponseController(w), json.NewEncoder(w), time.NewTicker(heartbeat)
	defer beat.Stop()
	pushed := &st.service.pushed
	pushed.Add(1)
	defer pushed.Add(-1)
	for ctx.Err() == nil {
		control.SetWriteDeadline(time.Now().Add(writeTimeout)) //nolint:errcheck // the writers of net/http support it
		if !st.send(lines) || control.Flush() != nil {
			return
		}
		if n := pushed.Load(); n > 4 {
			wait.For(ctx, time.Duration(n)*pausePerListener)
		}
		st.awaitNews(ctx, beat.C)
	}
}

// answer sends the lines that the driver asks for.
func (st *stream) answer(ctx context.Context, conn net.Conn) {
	conn.SetDeadline(time.Now().Add(writeTimeout)) //nolint:errcheck // the write fails instead
	if _, err := io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+askingProtocol+"\r\n\r\n"); err != nil {
		return
	}
	lines, beat := json.NewEncoder(conn), time.NewTicker(heartbeat)
	defer beat.Stop()
	var asks [64]byte
	for until := (time.Time{}); ctx.Err() == nil && st.send(lines); {
		if time.Now().Before(until) {
			if st.awaitNews(ctx, beat.C); time.Now().Before(until) {
				continue
			}
		}
		conn.SetReadDeadline(time.Now().Add(heartbeat)) //nolint:errcheck // the read fails instead
		switch _, err := conn.Read(asks[:]); {
		case err == nil:
			until = time.Now().Add(askedFor)
			st.awaitNews(ctx, beat.C)
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return
		}
		conn.SetWriteDeadline(time.Now().Add(writeTimeout)) //nolint:errcheck // the write fails instead
	}
}
