package relay

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/wal"
)

// A refill streams WAL from the source to the spool when the buffer no longer has it, for
// example because the disk was slow for a while.
type refill struct {
	r      *Relay
	client *replication.Client
	seen   *branch // branch that the WAL belongs to
	ahead  bool    // the source has sent more WAL than the relay has received, so the stream is no longer useful
	buf    [maxMessage]byte
}

// refillSpool fills the spool from position pos on, until the spool's end is well inside the
// buffer or the timeline ends. It returns the number of bytes written. The error is errGone if the
// source has removed the WAL.
func (r *Relay) refillSpool(ctx context.Context, b *branch, pos wal.Position) (int, error) {
	cfg := r.source.Load().cfg
	if cfg == nil {
		return 0, errOrphaned
	}
	bounded, cancel := context.WithTimeout(ctx, r.cfg.SourceTimeout)
	defer cancel()
	client, _, err := r.dial(bounded, cfg.Copy(), "_spool")
	if err != nil {
		return 0, err
	}
	defer client.Close() //nolint:errcheck // an error has no consequence
	r.log.InfoContext(ctx, "the spool is behind the buffer: fetching WAL from the source", "at", pos, "buffer", r.buffer.Tail())
	started, _, err := client.Start(bounded, "", pos.LSN, pos.Timeline, "")
	if err != nil || !started {
		return 0, gone(err)
	}
	stop := context.AfterFunc(ctx, func() { client.Close() }) //nolint:errcheck // it ends a blocked read
	defer stop()
	f := &refill{r: r, client: client, seen: b}
	err = f.run()
	return int(pos.LSN.Behind(r.spool.Position().LSN)), gone(err) //nolint:gosec // bytes written in one call
}

// errGone reports that the source has removed the WAL.
var errGone = errors.New("relay: the source has removed the WAL")

// codeGone is the SQLSTATE with which a walsender and this relay report removed WAL.
const codeGone = "58P01"

// gone adds errGone to an error of a WAL stream if the reason is removed WAL. There are two cases:
//
//   - The segment file no longer exists (WalSndSegmentOpen). The SQLSTATE is codeGone.
//   - The file was removed while it was being read (CheckXLogRemoved). The SQLSTATE depends on the
//     last errno and is mostly XX000, which other errors have too. So gone checks the name of the C
//     function.
//
// Do not call gone for the errors of other commands: they use codeGone for other missing files too.
func gone(err error) error {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || (pgErr.Code != codeGone && pgErr.Routine != "CheckXLogRemoved") {
		return err
	}
	return fmt.Errorf("%w: %w", errGone, err)
}

// end returns the position up to which the spool must be filled.
func (f *refill) end() wal.LSN {
	if s, ok := f.seen.span(f.r.spool.Position().Timeline); ok {
		return min(f.r.buffer.middle(), s.end)
	}
	return 0
}

// run writes the WAL that the source sends.
func (f *refill) run() error {
	spool := f.r.spool
	for !f.ahead && spool.Position().LSN < f.end() && f.r.branch.Load() == f.seen {
		if err := f.client.SetReadDeadline(time.Now().Add(f.r.cfg.SourceTimeout)); err != nil {
			return err
		}
		e, err := f.client.Next()
		if err != nil {
			return err
		}
		switch e.Kind {
		case replication.KindData:
			err = f.take(e.Start, e.Size)
		case replication.KindKeepalive:
			err = f.client.SendStatus(replication.Status{Write: spool.Position().LSN, SentAt: time.Now()})
		case replication.KindEnd:
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// take writes the next size bytes from the source, but not beyond what the relay itself has
// received.
func (f *refill) take(at wal.LSN, size int) error {
	for size > 0 && !f.ahead {
		n := min(size, len(f.buf))
		if _, err := io.ReadFull(f.client, f.buf[:n]); err != nil {
			return err
		}
		data := f.buf[:min(uint64(n), at.Behind(f.end()))]
		f.ahead = len(data) < n
		if len(data) == 0 {
			return nil
		}
		if err := f.r.spool.Write(at, data); err != nil {
			return err
		}
		at += wal.LSN(len(data))
		size -= n
	}
	return nil
}
