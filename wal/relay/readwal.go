package relay

import (
	"context"
	"strconv"

	"github.com/heliosdb/helios/wal"
)

// recentWAL is how far before the newest WAL ReadWAL begins.
const recentWAL = 32 << 20

// ReadWAL passes recent WAL to take, and then all that arrives. It first calls begin with the system identifier and the
// position of the first byte. The WAL belongs to the history of that timeline. ReadWAL returns the error of take or
// ctx, ErrTruncated when the relay leaves the timeline, or ErrBehind if take is too slow. It never delays the relay.
func (r *Relay) ReadWAL(ctx context.Context, begin func(system uint64, start wal.Position), take func([]byte) error) error {
	select {
	case <-r.known:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	b, head := r.branch.Load(), r.buffer.Head()
	system, err := strconv.ParseUint(b.identity.System, 10, 64)
	if err != nil {
		return err
	}
	// Half of the buffer leaves time to catch up.
	reader := r.buffer.Reader(max(r.buffer.Tail(), (head - min(head, recentWAL, wal.LSN(r.buffer.Size()/2))).PageStart()))
	defer reader.Close()
	epoch := reader.epoch
	begin(system, wal.Position{Timeline: b.timeline(), LSN: reader.Position()})
	for {
		changed := r.buffer.Changed()
		data, err := reader.Next(chunkSize)
		switch now := r.branch.Load(); { // the branch changes before WAL of the next one arrives
		case err != nil:
			return err
		case reader.epoch != epoch, now.timeline() != b.timeline(), now.generation != b.generation:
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
