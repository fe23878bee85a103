package pgctl

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/heliosdb/helios/internal/companion/pgctl/postmaster"
	"github.com/heliosdb/helios/wal"
)

// senderPatience is how long a fast shutdown may take to write its checkpoint before StopWriting
// ends walsenders. Usually the checkpoint takes 10 to 50 ms.
const senderPatience = 100 * time.Millisecond

// StopWriting begins a fast shutdown. It returns the end of the WAL as soon as the server has
// written the last record, the shutdown checkpoint. The server may still run then: it waits for its
// archiver, and for its clients to confirm all WAL.
//
// Before the checkpoint the server waits until its walsenders stop (WalSndWaitStopping in
// walsender.c). A walsender does not stop while its client reads nothing. So StopWriting ends the
// given walsenders if the checkpoint takes too long.
func (i *Instance) StopWriting(ctx context.Context, walsenders []int) (wal.Position, error) {
	i.control.Lock()
	defer i.control.Unlock()
	p, err := i.runningServer()
	if err != nil {
		return wal.Position{}, err
	}
	if err := p.Signal(Fast.signal()); err != nil {
		return wal.Position{}, i.failed(err)
	}
	if err := i.awaitCheckpoint(ctx, p, walsenders); err != nil {
		return wal.Position{}, i.failed(fmt.Errorf("still stopping: %w", err))
	}
	c, err := i.ControlData(ctx)
	if err != nil {
		return wal.Position{}, err
	}
	if !c.State.Clean() {
		return wal.Position{}, i.failed(fmt.Errorf("%w: its state is %q", ErrNotClean, c.State))
	}
	end, err := i.reader.walEnd(ctx, c)
	return end, i.failed(err)
}

// awaitCheckpoint waits until the shutdown checkpoint is written, or the server has ended.
func (i *Instance) awaitCheckpoint(ctx context.Context, p *postmaster.Process, walsenders []int) error {
	patience := time.NewTimer(senderPatience)
	defer patience.Stop()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for !i.IsShutDown() {
		select {
		case <-p.Done():
			return nil
		case <-patience.C:
			// The signal is repeated, because a walsender that is blocked in a write reacts only to the
			// second one. After the first one it sends a message (ProcessClientWriteInterrupt in
			// postgres.c).
			if len(walsenders) == 0 {
				continue
			}
			if err := p.SignalChildren(syscall.SIGTERM, func(pid int) bool { return slices.Contains(walsenders, pid) }); err != nil {
				return err
			}
			patience.Reset(senderPatience / 4)
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// IsShutDown reports whether pg_control has the state DB_SHUTDOWNED or DB_SHUTDOWNED_IN_RECOVERY.
// The server writes it after the shutdown checkpoint (CreateCheckPoint in xlog.c). The position of
// the state is the same in PostgreSQL 13 to 19 (ControlFileData in pg_control.h). IsShutDown reads
// the file itself, because pg_controldata is too slow for polling.
func (i *Instance) IsShutDown() bool {
	f, err := os.Open(filepath.Join(i.cfg.Dir, "global", "pg_control"))
	if err != nil {
		return false
	}
	defer f.Close() //nolint:errcheck // only read
	var state [4]byte
	if _, err := f.ReadAt(state[:], 16); err != nil {
		return false
	}
	n := binary.NativeEndian.Uint32(state[:])
	return n == 1 || n == 2
}
