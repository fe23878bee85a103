package relay

import (
	"context"
	"time"

	"github.com/heliosdb/helios/internal/relay/walfile"
	"github.com/heliosdb/helios/wal"
)

// A salvage is the request that Relay.Salvage passes to Relay.follow. Only the goroutine of
// Relay.follow may write to the buffer.
type salvage struct {
	done chan struct{} // closed when end and err are set
	end  wal.Position
	err  error
}

// Salvage saves the last WAL of a crashed source, so that the standbys can receive it. It reads
// from Config.WALDir what the server wrote but did not send, up to the last complete record. When
// the server starts again, it continues after this record. So the record must be on the server's
// disk, and Salvage flushes the files before it passes on their WAL.
//
// Call Salvage only when the server of Config.WALDir was the source and has stopped. Only one
// call at a time is allowed. [Relay.Run] must be running, otherwise Salvage waits until ctx
// ends. It returns the end of the server's WAL, or the zero Position if there has never been a
// source.
func (r *Relay) Salvage(ctx context.Context) (wal.Position, error) {
	s := &salvage{done: make(chan struct{})}
	r.salvaging.Store(s)
	r.followAgain()
	select {
	case <-s.done:
		return s.end, s.err
	case <-ctx.Done():
		r.salvaging.CompareAndSwap(s, nil) // if the salvage has not started, it must not start later
		return wal.Position{}, context.Cause(ctx)
	}
}

// salvageBack is how far before the end of the buffer decoding begins. The buffer may end
// inside a record, and the record is complete only if it can be decoded from its beginning.
const salvageBack = 1 << 20

// salvage does the work of Relay.Salvage in the goroutine of Relay.follow.
func (r *Relay) salvage(ctx context.Context) (wal.Position, error) {
	b := r.branch.Load()
	if b == nil || r.cfg.WALDir == "" {
		return wal.Position{}, nil
	}
	var dir *walfile.Dir
	for _, d := range r.dirs {
		if d.Path() == r.cfg.WALDir {
			dir = d
		}
	}
	head := r.buffer.Head()
	end, err := lastRecord(dir, b, head)
	if err != nil {
		return wal.Position{}, err
	}
	if end <= head {
		return wal.Position{Timeline: b.timeline(), LSN: head}, nil
	}
	segment := wal.LSN(b.identity.SegmentSize) //nolint:gosec // positive
	for at := head; at < end; at = at - at%segment + segment {
		if err := dir.Sync(at, b.owners(at)...); err != nil {
			return wal.Position{}, err
		}
	}
	buf := make([]byte, maxMessage)
	for at := head; at < end; {
		n, err := dir.ReadAt(buf[:min(wal.LSN(len(buf)), end-at)], at, b.owners(at)...)
		if err != nil {
			return wal.Position{}, err
		}
		to := at + wal.LSN(n) //nolint:gosec // positive
		if to < end && to.PageStart() > at {
			to = to.PageStart() // records are split only at page boundaries
		}
		data := buf[:to-at]
		err = r.buffer.AppendFrom(at, len(data), func(p []byte) error {
			data = data[copy(p, data):]
			return nil
		})
		if err != nil {
			return wal.Position{}, err
		}
		at = to
		r.replicator.arrived(at, time.Now())
	}
	r.log.InfoContext(ctx, "read the unsent WAL of the stopped server from its files", "from", head, "to", end)
	return wal.Position{Timeline: b.timeline(), LSN: end}, nil
}

// lastRecord returns the end of the last complete record in dir on the current timeline, or
// 0 if it finds none.
func lastRecord(dir *walfile.Dir, b *branch, head wal.LSN) (end wal.LSN, err error) {
	chunk := make([]byte, salvageBack)
	at := (head - min(head, salvageBack)).PageStart()
	if _, err := dir.ReadAt(chunk[:1], at, b.owners(at)...); err != nil {
		at = head &^ wal.LSN(b.identity.SegmentSize-1) // the segment before it has been removed
	}
	d := wal.NewDecoder(at)
	for d.Err() == nil {
		n, err := dir.ReadAt(chunk, at, b.owners(at)...)
		if walfile.IsEnd(err) {
			break
		}
		if err != nil {
			return 0, err
		}
		d.Feed(chunk[:n])
		for r := d.Next(); r != nil; r = d.Next() {
			end = r.End
		}
		at += wal.LSN(n) //nolint:gosec // positive
	}
	return end, nil
}
