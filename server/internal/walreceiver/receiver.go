package walreceiver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// A Receiver streams WAL into the pg_wal of a running standby.
type Receiver struct {
	// Dir is the standby's pg_wal.
	Dir string
	// Change is called for each change of the directory. It calls change if the standby may have the WAL up
	// to end, and returns an error otherwise. After change, the directory has all of this WAL.
	Change func(ctx context.Context, end wal.Position, change func() error) error
	// Replayed returns how far the standby has replayed, for status updates.
	Replayed func() wal.LSN
}

// statusInterval is the time between two status updates, and about the longest time until written WAL is
// flushed.
const statusInterval = 250 * time.Millisecond

// silenceLimit is how long the source may leave status updates unanswered.
const silenceLimit = 10 * time.Second

// ErrDisk marks errors after which WAL that was written may be missing.
var ErrDisk = errors.New("cannot write WAL")

// A session is one call of Run.
type session struct {
	Receiver
	client *replication.Client
	files  files
	on     wal.Timeline // the timeline that is streamed
	end    wal.Position // the directory has all WAL up to here
	synced time.Time
	buf    []byte
}

// Run continues the WAL in the directory, which ends at from, until an error occurs or ctx ends. It follows
// the source to its later timelines, and closes the client.
func (r Receiver) Run(ctx context.Context, client *replication.Client, from wal.Position) (err error) {
	defer client.Close()                                      //nolint:errcheck // it was only read
	defer context.AfterFunc(ctx, func() { client.Close() })() //nolint:errcheck // ends a read that waits
	id, err := client.Identify(ctx)
	if err != nil {
		return err
	}
	s := &session{Receiver: r, client: client, on: from.Timeline, end: from, files: files{dir: r.Dir, size: wal.SegmentSize(id.SegmentSize)}} //nolint:gosec // positive
	defer func() { err = errors.Join(err, onDisk(s.files.close())) }()
	for at := from.LSN.PageStart(); ; at = s.end.LSN - s.end.LSN%wal.LSN(s.files.size) {
		started, next, err := client.Start(ctx, "", at, s.on, "")
		if err == nil && started {
			next, err = s.stream(ctx, at)
		}
		if err == nil {
			err = s.switchTo(ctx, next)
		}
		if err != nil {
			return err
		}
	}
}

func onDisk(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrDisk, err)
}

// switchTo begins the next timeline.
func (s *session) switchTo(ctx context.Context, next wal.Position) error {
	if next.Timeline <= s.on || next.LSN != s.end.LSN {
		return fmt.Errorf("the standby has WAL up to %s, and the source continues at %s", s.end, next)
	}
	history, err := s.client.History(ctx, next.Timeline)
	if err != nil {
		return err
	}
	s.on = next.Timeline
	return s.Change(ctx, s.end, func() error { return onDisk(s.files.writeHistory(next.Timeline, history)) })
}

// stream writes the WAL of the present timeline from at on, and returns the next timeline.
func (s *session) stream(ctx context.Context, at wal.LSN) (wal.Position, error) {
	var answering sync.WaitGroup
	defer answering.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	answering.Go(func() {
		wait.Every(ctx, statusInterval, func() {
			s.client.SendStatus(replication.Status{Apply: s.Replayed(), SentAt: time.Now(), Reply: true}) //nolint:errcheck // the next read fails too
		})
	})
	for {
		if err := s.client.SetReadDeadline(time.Now().Add(silenceLimit)); err != nil {
			return wal.Position{}, err
		}
		e, err := s.client.Next()
		switch {
		case err != nil || e.Kind == replication.KindEnd:
			return e.Next, err
		case e.Kind == replication.KindData:
			at, err = s.take(ctx, e, at)
		}
		if err == nil && time.Since(s.synced) >= statusInterval/2 {
			err, s.synced = onDisk(s.files.sync()), time.Now()
		}
		if err != nil {
			return wal.Position{}, err
		}
	}
}

// take writes the WAL of a message, which must begin at the position at. It returns the end.
func (s *session) take(ctx context.Context, e replication.Event, at wal.LSN) (wal.LSN, error) {
	if e.Start != at {
		return at, fmt.Errorf("the source sent WAL from %s on, want from %s on", e.Start, at)
	}
	s.buf = append(s.buf[:0], make([]byte, e.Size)...)
	if _, err := io.ReadFull(s.client, s.buf); err != nil {
		return at, err
	}
	from, to := wal.Position{Timeline: s.on, LSN: at}, at+wal.LSN(len(s.buf))
	if to >= s.end.LSN { // a new timeline counts only when its first segment has all WAL before the switch point
		s.end = wal.Position{Timeline: s.on, LSN: to}
	}
	return to, s.Change(ctx, s.end, func() error { return onDisk(s.files.write(from, s.buf)) })
}
