package relay

import (
	"context"
	"strconv"

	"github.com/heliosdb/helios/wal"
)

// recentWAL is how far before the newest WAL FollowWAL begins.
const recentWAL = 32 << 20

// FollowWAL passes recent WAL to take, and then all that arrives through one connection to the source. Only that proves
// one history: a server that was put back to a snapshot has the same identifier and timeline, and can have the same last pages.
//
// It first calls begin with the system identifier and the position of the first byte. The WAL from provenLSN on belongs
// to the history of that timeline. The bytes before it are the beginning of its page, from an earlier connection.
//
// FollowWAL returns the error of take or ctx, ErrTruncated when the relay leaves the connection or the timeline, or ErrBehind
// if take is too slow. It never delays the relay.
func (r *Relay) FollowWAL(ctx context.Context, begin func(system uint64, start wal.Position, provenLSN wal.LSN), take func([]byte) error) error {
	source, err := r.awaitSource(ctx)
	if err != nil {
		return err
	}
	b, head := r.branch.Load(), r.buffer.Head()
	system, err := strconv.ParseUint(b.identity.System, 10, 64)
	if err != nil {
		return err
	}
	recent := head - min(head, recentWAL, wal.LSN(r.buffer.Size()/2)) // half of the buffer leaves time to catch up
	reader := r.buffer.Reader(max(r.buffer.Tail(), max(recent, source.firstLSN).PageStart()))
	defer reader.Close()
	epoch := reader.epoch
	begin(system, wal.Position{Timeline: b.timeline(), LSN: reader.Position()}, max(reader.Position(), source.firstLSN))
	for {
		changed := r.buffer.Changed()
		data, err := reader.Next(chunkSize)
		switch { // the source and the branch change before WAL of the next one arrives
		case err != nil:
			return err
		case reader.epoch != epoch, r.source.Load() != source, r.branch.Load().timeline() != b.timeline():
			return ErrTruncated
		case len(data) > 0:
			if err := take(data); err != nil {
				return err
			}
			continue
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// ReadWAL is like FollowWAL, but does not tell where the WAL of the present connection begins.
//
// Deprecated: Use [Relay.FollowWAL].
func (r *Relay) ReadWAL(ctx context.Context, begin func(system uint64, start wal.Position), take func([]byte) error) error {
	return r.FollowWAL(ctx, func(system uint64, start wal.Position, _ wal.LSN) { begin(system, start) }, take)
}

// awaitSource waits until the relay is connected to a source.
func (r *Relay) awaitSource(ctx context.Context) (*sourceState, error) {
	for {
		changed := r.buffer.Changed()
		if source := r.source.Load(); source.up {
			return source, nil
		}
		if r.buffer.closed.Load() {
			return nil, ErrClosed
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}
