package relay

import (
	"context"
	"errors"
	"fmt"

	"github.com/heliosdb/helios/wal"
)

// ErrTruncated reports that the buffer dropped WAL while a caller was reading records. For example,
// the source has changed to a timeline without this WAL. Records that the caller has already
// received may therefore be missing from the source's history.
var ErrTruncated = errors.New("relay: WAL was removed from the buffer after a new connection or a change of timeline")

// EntriesFrom returns up to limit records, beginning with the first one at or after the given
// position. The caller may keep the entries. EntriesFrom does not wait for new WAL, so it may
// return fewer records. The error is ErrBehind if the buffer no longer has the position.
func (b *Buffer) EntriesFrom(from wal.LSN, limit int) ([]wal.Entry, error) {
	s, err := b.Subscribe(context.Background(), "", from)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	var entries []wal.Entry
	for len(entries) < limit {
		e, ok, err := s.next()
		if err != nil {
			return entries, err
		}
		if !ok {
			break
		}
		entries = append(entries, e.Clone())
	}
	return entries, nil
}

// A Subscription returns the records of a [Buffer] one by one. It must be used by one
// goroutine only.
type Subscription struct {
	ctx     context.Context //nolint:containedctx // limits the subscription
	name    string
	b       *Buffer
	reader  *Reader
	decoder *wal.Decoder
	from    wal.LSN
}

// Subscribe returns a subscription to the records from the given position on. It lasts until ctx
// ends. The name is used in errors. If the subscriber is too slow, Next returns ErrBehind.
func (b *Buffer) Subscribe(ctx context.Context, name string, from wal.LSN) (*Subscription, error) {
	// Begin at the start of the page, because only its header tells the format of the
	// records.
	start := max(from.PageStart(), b.Tail())
	s := &Subscription{ctx: ctx, name: name, b: b, reader: b.Reader(start), decoder: wal.NewDecoder(start), from: from}
	if from < b.Tail() {
		s.Close()
		return nil, s.failed(ErrBehind)
	}
	return s, nil
}

// Next waits for the next record. The record's Data is valid until the next call. When the context
// of the subscription ends, Next returns the context's error.
func (s *Subscription) Next() (wal.Entry, error) {
	for {
		e, ok, err := s.next()
		if ok || err != nil {
			return e, err
		}
		changed := s.b.Changed()
		if s.b.Head() > s.reader.Position() {
			continue
		}
		select {
		case <-changed:
		case <-s.ctx.Done():
			return wal.Entry{}, s.failed(s.ctx.Err())
		}
	}
}

// next returns the next record, and false if it has not arrived.
func (s *Subscription) next() (wal.Entry, bool, error) {
	for {
		for record := s.decoder.Next(); record != nil; record = s.decoder.Next() {
			if record.LSN >= s.from {
				return record.Entry(), true, nil
			}
		}
		if err := s.decoder.Err(); err != nil {
			return wal.Entry{}, false, s.failed(err)
		}
		epoch := s.reader.epoch
		data, err := s.reader.Next(chunkSize)
		switch {
		case s.reader.epoch != epoch && !errors.Is(err, ErrClosed):
			return wal.Entry{}, false, s.failed(ErrTruncated)
		case err == nil && len(data) == 0, errors.Is(err, ErrAhead): // the next record has not arrived yet
			return wal.Entry{}, false, nil
		case err != nil:
			return wal.Entry{}, false, s.failed(err)
		}
		s.decoder.Feed(data)
	}
}

func (s *Subscription) failed(err error) error {
	if s.name == "" {
		return err
	}
	return fmt.Errorf("relay: subscriber %s at %s: %w", s.name, s.reader.Position(), err)
}

// Close ends the subscription.
func (s *Subscription) Close() { s.reader.Close() }
