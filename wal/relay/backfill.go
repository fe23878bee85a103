package relay

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/relay/walfile"
	"github.com/heliosdb/helios/wal"
)

// A backfill sends one subscriber WAL that is older than the buffer: from files on disk if
// they have it, otherwise from an additional connection to the source.
type backfill struct {
	st     *stream
	buf    []byte // maxMessage bytes
	files  []*walfile.Dir
	client *replication.Client // not nil while WAL comes from the source
	reader frameReader
	at     wal.LSN // position of the next byte from the field client
	ahead  bool    // the source has sent more WAL than the relay has received, so the field client is no longer useful
	slot   bool    // the backfill holds a place in Relay.backfills
}

var backfillBuffers = sync.Pool{New: func() any { return new([maxMessage]byte) }}

// fill sends the subscriber the next piece of WAL that the buffer no longer has. The parameter from
// is the start of the piece, and end is the limit for its end.
func (st *stream) fill(ctx context.Context, b *branch, from, end wal.LSN) error {
	if st.behind == nil {
		st.behind = &backfill{st: st, buf: backfillBuffers.Get().(*[maxMessage]byte)[:], files: st.r.dirs, reader: frameReader{zstd: st.r.cfg.Zstd}}
		st.r.log.InfoContext(ctx, "subscriber needs WAL older than the buffer", "name", st.s.sub.name, "at", from, "buffer", st.r.buffer.Tail())
	}
	end = min(end, st.r.buffer.Head())
	if sent, err := st.behind.fromFiles(b, from, end); sent || err != nil {
		return err
	}
	err := st.behind.fromSource(ctx, b, from, end)
	if _, refused := errors.AsType[*replication.Error](err); refused && st.reader.Position() > from {
		// Some WAL was sent. If the source has removed the next WAL, a file may still have it. The
		// next call of fill looks there.
		return nil
	}
	return err
}

// close releases the resources of the backfill.
func (f *backfill) close() {
	f.leaveSource()
	backfillBuffers.Put((*[maxMessage]byte)(f.buf))
	f.st.behind = nil
}

// fromFiles sends one message of WAL from disk. It returns false if no file has it.
func (f *backfill) fromFiles(b *branch, from, end wal.LSN) (bool, error) {
	for _, dir := range f.files {
		if dir.Path() == f.st.r.cfg.WALDir && f.st.s.sub.name == f.st.r.cfg.WALOwner {
			continue
		}
		most := min(wal.LSN(len(f.buf)), end-from) //nolint:gosec // positive
		n, err := dir.ReadAt(f.buf[:most], from, b.owners(from)...)
		if err != nil || n == 0 {
			if err != nil && !errors.Is(err, walfile.ErrNotKept) {
				f.st.r.log.Warn("cannot use WAL on disk", "dir", dir.Path(), "at", from, "error", err)
			}
			continue
		}
		to := f.settled(dir, b, from, from+wal.LSN(n)) //nolint:gosec // positive
		if to < end {
			to &^= pageSize - 1 // records are split only at page boundaries
		}
		if to <= from {
			continue
		}
		f.leaveSource()
		return true, f.st.deliver(from, f.buf[:to-from], StateBackfill)
	}
	return false, nil
}

// settled returns the end of the WAL that was certainly written to dir. The parameters from and to
// limit the result. The server that writes dir may be behind the relay. Its last page then ends
// with old data. So a page counts as complete only when the next page has begun.
func (f *backfill) settled(dir *walfile.Dir, b *branch, from, to wal.LSN) wal.LSN {
	if spool := f.st.r.spool; spool != nil && dir == spool.Dir() {
		return to // the spool knows its end
	}
	last := (to - 1).PageStart()
	var header [1]byte
	if _, err := dir.ReadAt(header[:], last+pageSize, b.owners(last+pageSize)...); err == nil {
		return to
	}
	return max(last, from)
}

// fromSource streams WAL from the source to the subscriber until the subscriber's position
// is well inside the buffer, or the relay's branch changes.
func (f *backfill) fromSource(ctx context.Context, b *branch, from, end wal.LSN) error {
	if err := f.enterSource(ctx, from); err != nil {
		return err
	}
	defer f.leaveSource()
	client := f.client
	defer context.AfterFunc(ctx, func() { client.Close() })() //nolint:errcheck // an error has no consequence
	buffer := f.st.r.buffer
	for !f.ahead && f.st.r.branch.Load() == b && f.at < min(end, buffer.middle()) {
		if err := f.st.attend(); err != nil {
			return err
		}
		if err := f.client.SetReadDeadline(time.Now().Add(f.st.r.cfg.SourceTimeout)); err != nil {
			return err
		}
		e, err := f.client.Next()
		if ctx.Err() != nil {
			return errShutdown
		}
		if err != nil {
			return f.refused(err)
		}
		// If the branch has changed while Next waited, the WAL may belong to another branch.
		if f.st.r.branch.Load() != b {
			return nil
		}
		switch e.Kind {
		case replication.KindData:
			err = f.passOn(e.Start, e.Size)
		case kindFrame:
			err = f.passFrame(e.Size)
		case replication.KindKeepalive:
			err = f.client.SendStatus(replication.Status{Write: f.at, SentAt: time.Now()})
		case replication.KindEnd:
			return nil // the timeline has ended; stream.send handles that
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// passOn sends size bytes from the client, in messages that end at page boundaries.
func (f *backfill) passOn(start wal.LSN, size int) error {
	if start != f.at {
		return f.refused(fmt.Errorf("relay: the source sent WAL from %s on, want from %s on", start, f.at))
	}
	for size > 0 && !f.ahead {
		n := min(size, len(f.buf)-int(f.at%pageSize))
		if _, err := io.ReadFull(f.client, f.buf[:n]); err != nil {
			return f.refused(err)
		}
		if err := f.send(f.buf[:n]); err != nil {
			return err
		}
		size -= n
	}
	return nil
}

// passFrame sends the WAL of a frame of size bytes.
func (f *backfill) passFrame(size int) error {
	h, data, err := f.reader.read(f.client, size)
	if err == nil && (h.start != f.at || h.timeline != f.st.t) {
		err = fmt.Errorf("%w: WAL of timeline %s from %s on, want timeline %s from %s on", errFrame, h.timeline, h.start, f.st.t, f.at)
	}
	if err != nil {
		return f.refused(err)
	}
	return f.send(data)
}

// send sends WAL from the source, but not beyond what the relay itself has received. The
// subscriber gets the rest from the buffer.
func (f *backfill) send(data []byte) error {
	f.st.r.replicator.backfilled.Add(int64(len(data)))
	if most := f.at.Behind(f.st.r.buffer.Head()); uint64(len(data)) > most {
		data, f.ahead = data[:most], true
	}
	for len(data) > 0 {
		if err := f.st.deliver(f.at, data, StateBackfill); err != nil {
			return err
		}
		// deliver may have sent only the first part of data, in a frame from the cache.
		now := f.st.reader.Position()
		data = data[now-f.at:]
		f.at = now
	}
	return nil
}

// enterSource starts a stream from the source, after waiting for a place in
// Relay.backfills.
func (f *backfill) enterSource(ctx context.Context, from wal.LSN) error {
	st := f.st
	f.at, f.ahead = from, false
	if err := f.awaitTurn(ctx); err != nil {
		return err
	}
	cfg := st.r.source.Load().cfg
	if cfg == nil {
		return errOrphaned
	}
	ctx, cancel := context.WithTimeout(ctx, st.r.cfg.SourceTimeout)
	defer cancel()
	client, id, err := st.r.dial(ctx, cfg.Copy(), "_backfill")
	if err == nil {
		f.client = client
		_, _, err = client.Start(ctx, "", from, st.t, frameOptions(id, &st.r.cfg))
	}
	if err != nil {
		f.leaveSource()
		return f.refused(err)
	}
	return nil
}

// awaitTurn waits for a place in Relay.backfills.
func (f *backfill) awaitTurn(ctx context.Context) error {
	st := f.st
	for !f.slot {
		timer := st.alarm(st.r.cfg.SenderTimeout / 4)
		select {
		case st.r.backfills <- struct{}{}:
			f.slot = true
		case <-timer.C: // send a keepalive, so that the subscriber does not time out
			if err := st.keepalive(true); err != nil {
				return err
			}
		case err := <-st.listened:
			return &listenError{err}
		case <-st.s.poke:
			if err := st.attend(); err != nil {
				return err
			}
		case <-ctx.Done():
			return errShutdown
		}
	}
	return nil
}

// leaveSource ends the stream from the source, if there is one.
func (f *backfill) leaveSource() {
	if f.client != nil {
		f.client.Close() //nolint:errcheck // an error has no consequence
		f.client = nil
	}
	if f.slot {
		<-f.st.r.backfills
		f.slot = false
	}
}

// refused returns the error to send to the subscriber when the source does not provide the WAL. If
// the source has sent an error, the subscriber gets that error.
func (f *backfill) refused(err error) error {
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		code := pgErr.Code
		if errors.Is(gone(err), errGone) {
			code = codeGone // a relay recognizes removed WAL by this code only
			f.st.r.strand(f.st.s.sub.name, f.at)
		}
		return &replication.Error{Code: code, Message: pgErr.Message, Detail: pgErr.Detail, Hint: pgErr.Hint}
	}
	f.st.r.log.Warn("cannot fetch older WAL from the source", "name", f.st.s.sub.name, "error", err)
	return &replication.Error{Code: "57P03", Message: fmt.Sprintf("WAL from %s on is older than the relay's buffer, and the source cannot be reached", f.at)}
}
