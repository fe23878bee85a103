package relay

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"time"

	"github.com/heliosdb/helios/internal/relay/walfile"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// openSpool opens the spool and returns where the buffer begins. When the relay starts, the buffer
// begins at the end of the spool. If the spool is empty or there is none, or if the relay has
// streamed before, the buffer begins at the given position.
func (r *Relay) openSpool(ctx context.Context, b *branch, at wal.LSN) (wal.LSN, wal.Timeline, error) {
	if err := r.openDirs(b); err != nil || r.spool == nil {
		return at, b.timeline(), err
	}
	if r.branch.Load() != nil {
		return at, b.timeline(), nil // fillSpool writes the spool and handles the new branch
	}
	has := r.spool.Position()
	if has.LSN == 0 {
		return at, b.timeline(), r.resetSpool(b, at)
	}
	if err := r.checkSpool(b, has); err != nil {
		return 0, 0, err
	}
	if s, _ := b.span(has.Timeline); has.LSN > s.end {
		r.log.WarnContext(ctx, "discarding spooled WAL after the fork, which is not in the source's history",
			"dir", r.cfg.SpoolDir, "fork", s.end, "was", has, "timeline", b.timeline())
		if err := r.spool.Truncate(s.end); err != nil {
			return 0, 0, err
		}
		has.LSN = s.end
	}
	r.log.InfoContext(ctx, "continuing the spool", "dir", r.cfg.SpoolDir, "at", has)
	return has.LSN, has.Timeline, nil
}

// checkSpool returns an error if the source's WAL does not continue the spool's WAL. The source
// may be an old primary that lacks commits in the spool, and these commits may have been
// confirmed. The operator must decide whether to discard them.
func (r *Relay) checkSpool(b *branch, has wal.Position) error {
	refused := func(format string, args ...any) error {
		return fmt.Errorf("relay: the spool in %s ends at %s, and %s; use another source, or move that directory away",
			r.cfg.SpoolDir, has, fmt.Sprintf(format, args...))
	}
	_, ok := b.span(has.Timeline)
	switch {
	case has.Timeline > b.timeline():
		return refused("the source is on timeline %s: a primary that was left behind", b.timeline())
	case !ok:
		return refused("timeline %s is not in the history of the source's timeline %s", has.Timeline, b.timeline())
	case has.Timeline == b.timeline() && has.LSN > b.identity.Flush:
		return refused("the source has WAL only up to %s", b.identity.Flush)
	}
	kept, err := r.spool.Dir().History(has.Timeline)
	if file, ok := b.files[has.Timeline]; err == nil && ok && !bytes.Equal(kept, file) {
		return refused("the source has another history of that timeline")
	}
	return nil
}

// errUnusable reports that the spool cannot be opened. Trying again does not help.
var errUnusable = errors.New("relay: spool")

// openDirs opens the directories with older WAL. It is called when a source has reported its system
// identifier and its segment size.
func (r *Relay) openDirs(b *branch) error {
	if r.dirs != nil {
		return nil
	}
	system, err := strconv.ParseUint(b.identity.System, 10, 64)
	if err != nil {
		return fmt.Errorf("relay: the source's system identifier %q is not a number", b.identity.System)
	}
	r.dirs = []*walfile.Dir{}
	if r.cfg.SpoolDir != "" {
		spool, err := walfile.OpenSpool(r.cfg.SpoolDir, walfile.SpoolConfig{
			SegmentSize: b.identity.SegmentSize, System: system, Keep: r.cfg.Keep, MaxKeep: 2 * r.cfg.Keep,
		})
		if err != nil {
			r.dirs = nil
			return fmt.Errorf("%w: %w", errUnusable, err)
		}
		saved, err := spool.LoadSlots()
		if err != nil {
			r.dirs = nil
			return errors.Join(err, spool.Close())
		}
		r.spool = spool
		r.dirs = append(r.dirs, spool.Dir())
		r.slots.load(saved, spool.SaveSlots)
	}
	if r.cfg.WALDir != "" {
		r.dirs = append(r.dirs, walfile.OpenDir(r.cfg.WALDir, b.identity.SegmentSize, system))
	}
	return nil
}

// resetSpool empties the spool. The spool then begins with the segment that contains the given
// position.
func (r *Relay) resetSpool(b *branch, at wal.LSN) error {
	at &^= wal.LSN(b.identity.SegmentSize - 1)
	if err := r.spool.Reset(at, b.owners(at)[0]); err != nil {
		return err
	}
	return r.saveHistories(b)
}

func (r *Relay) saveHistories(b *branch) error {
	for t, file := range b.files {
		if err := r.spool.SaveHistory(t, file); err != nil {
			return err
		}
	}
	return nil
}

// spoolRetry is how long to wait after an error of the spool's disk.
const spoolRetry = time.Second

// fillSpool writes the WAL from the buffer to the spool, until ctx ends and everything is
// written.
func (r *Relay) fillSpool(ctx context.Context) {
	select {
	case <-r.known:
	case <-ctx.Done():
		return
	}
	if r.spool == nil {
		return
	}
	reader := r.buffer.Reader(r.spool.Position().LSN)
	defer func() { reader.Close() }()
	logged := "" // last error that was logged since the last successful write
	for {
		wrote, err := r.spoolSome(ctx, reader)
		switch {
		case errors.Is(err, ErrClosed):
			return
		case err != nil:
			// Try again later, if the buffer still has the WAL by then.
			r.log.Log(ctx, unlessLogged(slog.LevelError, err, logged), "cannot write to the spool", "dir", r.cfg.SpoolDir, "error", err)
			logged = err.Error()
			reader.seek(r.spool.Position().LSN)
			if wait.For(ctx, spoolRetry) != nil {
				return
			}
		case !wrote:
			changed := r.buffer.Changed()
			if r.buffer.Head() > reader.Position() {
				continue
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		default:
			logged = ""
		}
	}
}

// unlessLogged returns level, or debug level if the error is the one that was logged last.
func unlessLogged(level slog.Level, err error, logged string) slog.Level {
	if err.Error() == logged {
		return slog.LevelDebug
	}
	return level
}

// spoolSome writes and flushes the available WAL, and records the flushed position. It
// returns false if there was nothing to write.
func (r *Relay) spoolSome(ctx context.Context, reader *Reader) (bool, error) {
	const most = 4 << 20 // maximum number of bytes for one flush
	wrote := 0
	for wrote < most {
		n, err := r.spoolStep(ctx, reader)
		if err != nil {
			return false, err
		}
		if n == 0 {
			break
		}
		wrote += n
	}
	if wrote == 0 {
		return false, nil
	}
	if _, err := r.spool.Sync(); err != nil {
		return false, err
	}
	r.replicator.spool(r.spool.Flushed())
	r.spool.SetFloor(r.slots.oldest())
	return true, nil
}

// spoolStep writes one piece of WAL, or switches to the next timeline of the branch. It
// returns the number of bytes written, or 0 if there is nothing to do.
func (r *Relay) spoolStep(ctx context.Context, reader *Reader) (int, error) {
	from := reader.Position()
	data, err := reader.Next(chunkSize)
	b := r.branch.Load() // after Next, as in stream.send
	pos := r.spool.Position()
	s, ok := b.span(pos.Timeline)
	switch {
	case !ok, errors.Is(err, ErrBehind), err == nil && len(data) > 0 && from != pos.LSN:
		return r.reconcileSpool(ctx, b, reader, pos)
	case b.timeline() != pos.Timeline && from >= s.end:
		next := b.after(pos.Timeline)
		if err := r.saveHistories(b); err != nil {
			return 0, err
		}
		err := r.spool.SwitchTimeline(next.Timeline, next.LSN, b.files[next.Timeline])
		reader.seek(next.LSN)
		return 1, err
	case errors.Is(err, ErrAhead):
		return 0, nil // the buffer was truncated; the branch will change soon
	case err != nil || len(data) == 0:
		return 0, err
	}
	if most := s.end - from; wal.LSN(len(data)) > most {
		data = data[:most]
	}
	if err := r.spool.Write(from, data); err != nil {
		return 0, err
	}
	reader.seek(from + wal.LSN(len(data)))
	return len(data), nil
}

// reconcileSpool handles a gap or another branch between the spool and the buffer.
func (r *Relay) reconcileSpool(ctx context.Context, b *branch, reader *Reader, pos wal.Position) (int, error) {
	if _, ok := b.span(pos.Timeline); ok {
		n, err := r.refillSpool(ctx, b, pos)
		if !errors.Is(err, errGone) {
			reader.seek(r.spool.Position().LSN)
			return n, err
		}
	}
	return r.restartSpool(ctx, b, reader, pos)
}

// restartSpool empties the spool and starts over at the first segment that is completely in
// the buffer. This is necessary if the spool's WAL belongs to another branch, or if the WAL
// that follows has been removed.
func (r *Relay) restartSpool(ctx context.Context, b *branch, reader *Reader, pos wal.Position) (int, error) {
	size := wal.LSN(b.identity.SegmentSize)
	at := (r.buffer.Tail() + size - 1) &^ (size - 1)
	if r.buffer.Head() <= at {
		reader.seek(r.buffer.Head()) // the segment has not arrived yet
		return 0, nil
	}
	r.log.WarnContext(ctx, "restarting the spool, because the WAL that follows it is not available", "dir", r.cfg.SpoolDir, "was", pos, "now", at)
	if err := r.resetSpool(b, at); err != nil {
		return 0, err
	}
	reader.seek(at)
	return 1, nil
}
