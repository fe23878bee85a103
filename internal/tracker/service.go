package tracker

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// A Source passes WAL of one timeline to take, without a gap, until an error. It calls begin first. The bytes before
// provenLSN may be of another history. It is the method FollowWAL of a relay.
type Source func(ctx context.Context, begin func(system uint64, start wal.Position, provenLSN wal.LSN), take func([]byte) error) error

// A Service decodes the WAL of a source while drivers listen. It is safe for concurrent use.
type Service struct {
	source Source
	log    *slog.Logger
	wanted chan struct{} // capacity 1; has an element if a driver has asked
	asking hijacked      // the listeners that ask for their lines
	pushed atomic.Int32  // the number of the others

	mu        sync.Mutex
	reading   *reading      // guarded by mu, with its fields; nil while nothing is decoded
	changed   chan struct{} // guarded by mu; closed and replaced at each change
	listeners int           // guarded by mu
	leftAt    time.Time     // guarded by mu; when the last listener has left
}

// A reading is the decoding of one timeline.
type reading struct {
	system   uint64
	timeline wal.Timeline
	decoder  *wal.Decoder
	tables   *tables

	provenLSN wal.LSN // records that begin before it do not count
	nextLSN   wal.LSN // of the next byte
	mayMisfit bool    // whether the decoder relies on bytes before provenLSN to find the next record
	hasRecord bool    // whether a record has counted
}

const (
	maxListeners = 4096
	// unusedFor is the time without a listener after which the decoding ends.
	unusedFor = time.Minute
	// restartPause is the time between two readings.
	restartPause = 100 * time.Millisecond
)

// NewService returns a service that is not running yet.
func NewService(source Source, log *slog.Logger) *Service {
	s := &Service{source: source, log: log, wanted: make(chan struct{}, 1), changed: make(chan struct{})}
	s.asking.conns = map[net.Conn]bool{}
	return s
}

var errUnused = errors.New("no driver listens")

// Run decodes until ctx ends. It begins anew after each error of the source, such as a new timeline.
func (s *Service) Run(ctx context.Context) error {
	defer s.asking.close()
	for {
		select {
		case <-s.wanted:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		err := s.source(ctx, s.begin, s.take)
		s.change(func() { s.reading = nil })
		if ctx.Err() == nil {
			s.log.InfoContext(ctx, "tracker of tables has stopped until a driver asks", "reason", err)
		}
		wait.For(ctx, restartPause)
	}
}

// change calls f with the lock, and wakes the streams.
func (s *Service) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *Service) begin(system uint64, start wal.Position, provenLSN wal.LSN) {
	r := &reading{
		system: system, timeline: start.Timeline, decoder: wal.NewDecoder(start.LSN), tables: newTables(provenLSN),
		provenLSN: provenLSN, nextLSN: start.LSN, mayMisfit: start.LSN < provenLSN,
	}
	s.change(func() { s.reading = r })
}

func (s *Service) take(data []byte) (err error) {
	s.change(func() {
		if err = s.reading.decode(data); err == nil && s.listeners == 0 && time.Since(s.leftAt) > unusedFor {
			err = errUnused
		}
		if err != nil {
			s.reading = nil
		}
	})
	return err
}

// decode takes the next bytes of the WAL.
func (r *reading) decode(data []byte) error {
	r.nextLSN += wal.LSN(len(data))
	for r.feed(data); r.decoder.Err() != nil; r.feed(data) {
		_, empty := errors.AsType[*wal.EndError](r.decoder.Err())
		switch {
		case empty && !r.hasRecord: // the pages after a switch of the segment have only zeros
		case r.mayMisfit: // the next reading would fail at the same place
			r.mayMisfit = false
		default:
			return r.decoder.Err()
		}
		at := r.decoder.Position()
		r.decoder, data = wal.NewDecoder(at), data[len(data)-int(r.nextLSN-at):]
	}
	return nil
}

// feed decodes data until its end or an error.
func (r *reading) feed(data []byte) {
	r.decoder.Feed(data)
	for record := r.decoder.Next(); record != nil; record = r.decoder.Next() {
		if record.LSN < r.provenLSN {
			continue
		}
		if !r.tables.ready() {
			r.tables.floors.raise(allDatabases, record.End) // it also covers the records that were skipped, which may be commits
		}
		r.hasRecord, r.mayMisfit = true, false
		r.tables.add(record)
	}
}

func (s *Service) enter() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listeners == maxListeners {
		return false
	}
	s.listeners++
	if s.reading == nil && len(s.wanted) == 0 {
		s.wanted <- struct{}{}
	}
	return true
}

func (s *Service) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listeners--
	s.leftAt = time.Now()
}

// Activity returns the number of drivers that listen, and whether they get the tables of commits.
func (s *Service) Activity() (listeners int, ready bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.listeners, s.reading != nil && s.reading.tables.ready()
}

// awaitReading returns the reading once it can attribute commits to tables. It returns nil if that takes longer than a heartbeat.
func (s *Service) awaitReading(ctx context.Context) *reading {
	ctx, cancel := context.WithTimeout(ctx, heartbeat)
	defer cancel()
	for {
		s.mu.Lock()
		r, changed := s.reading, s.changed
		ready := r != nil && r.tables.ready()
		s.mu.Unlock()
		if ready {
			return r
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}

// update turns the line u for a database into the next one. changed is nil if r has ended.
func (s *Service) update(r *reading, database uint32, u *Update) (changed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.reading != r {
		return nil
	}
	u.Floor = r.tables.floors.of(database)
	known := max(u.Decoded, u.Floor)
	u.Decoded = r.decoder.Position()
	u.Commits = u.Commits[:0]
	for bucket, lsn := range &r.tables.last {
		if lsn > known {
			u.Commits = append(u.Commits, Commit{Bucket(bucket), lsn})
		}
	}
	return s.changed
}
