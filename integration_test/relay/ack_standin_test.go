package relay_test

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/wal"
)

// A fakeStandby is a subscriber that speaks the replication protocol like a standby, and confirms
// the positions that the test chooses. It does not keep the WAL, but only computes a checksum of
// it.
type fakeStandby struct {
	t      testing.TB
	client *replication.Client
	from   wal.LSN
	done   sync.WaitGroup
	quiet  bool                             // true if it reports its position only on request
	check  func(at wal.LSN, p []byte) error // called with each piece of WAL, if set

	mu                  sync.Mutex
	at                  wal.LSN
	sum                 uint32 // CRC-32C of the WAL from the start of the subscription up to summed
	summed, stop        wal.LSN
	write, flush, apply bool // true if this confirmed position follows the received WAL, false if it stays
	sent                replication.Status
	err                 error
	changed             chan struct{}
}

// startFakeStandby subscribes from the start of the server's current segment.
func startFakeStandby(t testing.TB, conninfo string, edit ...func(*fakeStandby)) *fakeStandby {
	t.Helper()
	return startFakeStandbyAt(t, conninfo, 0, edit...)
}

// startFakeStandbyAt is like startFakeStandby, but subscribes at the given position. The position 0
// means the start of the server's current segment.
func startFakeStandbyAt(t testing.TB, conninfo string, from wal.LSN, edit ...func(*fakeStandby)) *fakeStandby {
	t.Helper()
	s, err := newFakeStandby(pgtest.Context(t), t, conninfo, from)
	pgtest.OK(t, err)
	for _, e := range edit {
		e(s)
	}
	t.Cleanup(s.leave)
	s.done.Go(s.run)
	return s
}

// newFakeStandby subscribes without reading WAL.
func newFakeStandby(ctx context.Context, t testing.TB, conninfo string, from wal.LSN) (*fakeStandby, error) {
	cfg, err := pgconn.ParseConfig(conninfo)
	if err != nil {
		return nil, err
	}
	client, err := replication.Connect(ctx, cfg)
	if err != nil {
		return nil, err
	}
	id, err := client.Identify(ctx)
	if err == nil {
		if from == 0 {
			from = id.Flush &^ wal.LSN(id.SegmentSize-1)
		}
		_, _, err = client.Start(ctx, "", from, id.Timeline, "")
	}
	if err != nil {
		return nil, errors.Join(err, client.Close())
	}
	return &fakeStandby{t: t, client: client, from: from, at: from, summed: from, changed: make(chan struct{})}, nil
}

// leave closes the connection and waits until run has ended.
func (s *fakeStandby) leave() {
	s.client.Close()
	s.done.Wait()
}

// run receives WAL until the connection ends.
func (s *fakeStandby) run() {
	buf := make([]byte, 128<<10)
	for {
		e, err := s.client.Next()
		if err == nil && e.Kind == replication.KindData {
			err = s.take(e, buf)
		}
		if err == nil && (e.Reply || (e.Kind == replication.KindData && !s.quiet)) {
			err = s.sendStatus()
		}
		if err != nil {
			s.mu.Lock()
			s.err = err
			s.wakeLocked()
			s.mu.Unlock()
			return
		}
	}
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// take adds one message to the checksum.
func (s *fakeStandby) take(e replication.Event, buf []byte) error {
	data := buf[:e.Size]
	if _, err := io.ReadFull(s.client, data); err != nil {
		return err
	}
	if s.check != nil {
		if err := s.check(e.Start, data); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.Start != s.at {
		return fmt.Errorf("WAL continues at %s, want %s", e.Start, s.at)
	}
	s.at += wal.LSN(len(data))
	if s.stop != 0 {
		data = data[:min(uint64(len(data)), s.summed.Behind(s.stop))]
	}
	s.sum = crc32.Update(s.sum, castagnoli, data)
	s.summed += wal.LSN(len(data))
	if s.summed == s.stop {
		s.wakeLocked()
	}
	return nil
}

// sumUpTo waits until all WAL up to a position has arrived. It returns the checksum of the WAL from
// the beginning of the subscription to there. It must be called only once, and before any WAL
// beyond the position has arrived.
func (s *fakeStandby) sumUpTo(stop wal.LSN) (uint32, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stop = stop
	deadline := time.After(harness.AwaitLimit)
	for s.summed < stop && s.err == nil {
		changed := s.changed
		s.mu.Unlock()
		select {
		case <-changed:
			s.mu.Lock()
		case <-deadline:
			s.mu.Lock()
			return 0, fmt.Errorf("after %v WAL has arrived up to %s, want %s", harness.AwaitLimit, s.at, stop)
		}
	}
	if s.summed > stop {
		return 0, fmt.Errorf("WAL has already arrived up to %s, want a checksum up to %s", s.summed, stop)
	}
	return s.sum, s.err
}

// position returns the end of the WAL that has arrived.
func (s *fakeStandby) position() wal.LSN {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.at
}

// arrived() waits until the WAL up to a position has arrived.
func (s *fakeStandby) arrived(at wal.LSN) {
	s.t.Helper()
	harness.Await(s.t, "WAL up to "+at.String(), func() bool { return s.position() >= at })
}

func (s *fakeStandby) wakeLocked() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// confirm sets which of the three positions follow the received WAL, and reports them. The others
// keep their value.
func (s *fakeStandby) confirm(write, flush, apply bool) {
	s.t.Helper()
	s.mu.Lock()
	s.write, s.flush, s.apply = write, flush, apply
	s.mu.Unlock()
	pgtest.OK(s.t, s.sendStatus())
}

// sendStatus sends a status update.
func (s *fakeStandby) sendStatus() error {
	s.mu.Lock()
	for position, moves := range map[*wal.LSN]bool{&s.sent.Write: s.write, &s.sent.Flush: s.flush, &s.sent.Apply: s.apply} {
		if moves {
			*position = s.at
		}
	}
	s.sent.SentAt = time.Now()
	status := s.sent
	s.mu.Unlock()
	return s.client.SendStatus(status)
}
