package tracker

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/wal"
)

// A Copy has what one stream has told a driver. Its positions only grow. It is safe for concurrent use.
type Copy struct {
	SystemID uint64
	Timeline wal.Timeline

	decoded, floor atomic.Uint64
	last           [Slots]atomic.Uint64

	owed  atomic.Uint64 // a position for which Await has waited in vain
	again atomic.Int64  // Unix time in ns until which the copy rests after that

	mu      sync.Mutex
	changed chan struct{} // guarded by mu; nil unless Await waits
}

// Decoded returns the position up to which later calls of Floor and Last cover all commits.
func (c *Copy) Decoded() wal.LSN { return wal.LSN(c.decoded.Load()) }

// Floor returns the end of the last commit that counts for all tables and for their definitions.
func (c *Copy) Floor() wal.LSN { return wal.LSN(c.floor.Load()) }

// Last returns the end of the last commit to a slot. It may be too low if the floor is higher.
func (c *Copy) Last(slot Slot) wal.LSN { return wal.LSN(c.last[slot].Load()) }

// apply takes a line, whose slots must be valid.
func (c *Copy) apply(u *Update) {
	for _, commit := range u.Commits {
		c.last[commit.Slot].Store(uint64(commit.LSN))
	}
	c.floor.Store(uint64(u.Floor))
	c.decoded.Store(uint64(u.Decoded)) // last, see Decoded
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.changed != nil {
		close(c.changed)
		c.changed = nil
	}
}

// restAfterLate is the time for which no read waits for a tracker that was late.
const restAfterLate = 50 * time.Millisecond

// isLate reports whether reads should not wait for the tracker.
func (c *Copy) isLate() bool {
	owed := c.owed.Load()
	return owed != 0 && (c.decoded.Load() < owed || time.Now().UnixNano() < c.again.Load())
}

// Await waits until the tracker has decoded up to lsn, at most for limit. If that fails, the copy counts as late.
func (c *Copy) Await(ctx context.Context, lsn wal.LSN, limit time.Duration) bool {
	if c.Decoded() >= lsn {
		return true
	}
	timer := time.NewTimer(limit)
	defer timer.Stop()
	for {
		c.mu.Lock()
		if c.changed == nil {
			c.changed = make(chan struct{})
		}
		changed := c.changed
		c.mu.Unlock()
		if c.Decoded() >= lsn {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		case <-timer.C:
			if c.Decoded() >= lsn {
				return true
			}
			c.again.Store(time.Now().Add(restAfterLate).UnixNano())
			c.owed.Store(uint64(lsn))
			return false
		}
	}
}

// Distrust makes the copy late for ever. It is for a tracker that has WAL which the primary has not written, as that of a
// copy of the cluster.
func (c *Copy) Distrust() { c.owed.Store(1<<64 - 1) }
