package tracker

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/wal"
)

// Positions has what one stream has told a driver. The positions only grow. It is safe for concurrent use.
type Positions struct {
	SystemID uint64
	Timeline wal.Timeline

	address  string      // of the tracker
	database uint32      // for which the floor holds; 0 for all
	asks     io.Writer   // nil if the tracker sends each change by itself
	asked    atomic.Bool // whether an ask was sent after the last line

	ended atomic.Bool
	unfit atomic.Pointer[trouble] // why a read has found it to be of another history

	decoded, floor atomic.Uint64
	last           [Buckets]atomic.Uint64

	timedOutAt       atomic.Uint64 // a position for which Await has waited in vain
	retryAfter       atomic.Int64  // Unix time in ns until which no read waits after that
	lateInARow       atomic.Int32
	reads, lateReads atomic.Int64 // since the last call of wasOftenLate

	mu      sync.Mutex
	changed chan struct{} // guarded by mu; nil unless Await waits
}

// IsFor reports whether the stream goes on, and is about the given database of a cluster.
func (c *Positions) IsFor(system uint64, timeline wal.Timeline, database uint32) bool {
	sameHistory := c.SystemID == system && c.Timeline == timeline
	return sameHistory && (c.database == 0 || c.database == database) && !c.ended.Load()
}

func (c *Positions) end() { c.ended.Store(true) }

// wasOftenLate reports whether the tracker was late for more than a third of the reads since the last call.
func (c *Positions) wasOftenLate() bool {
	late, reads := c.lateReads.Swap(0), c.reads.Swap(0)
	return late > 1 && 2*late > reads
}

// Decoded returns the position up to which later calls of Floor and Last cover all commits.
func (c *Positions) Decoded() wal.LSN { return wal.LSN(c.decoded.Load()) }

// Floor returns the end of the last commit that counts for all tables and for their definitions.
func (c *Positions) Floor() wal.LSN { return wal.LSN(c.floor.Load()) }

// Last returns the end of the last commit to a bucket. It may be too low if the floor is higher.
func (c *Positions) Last(bucket Bucket) wal.LSN { return wal.LSN(c.last[bucket].Load()) }

// apply takes a line, whose buckets must be valid.
func (c *Positions) apply(u *Update) {
	for _, commit := range u.Commits {
		c.last[commit.Bucket].Store(uint64(commit.LSN))
	}
	c.floor.Store(uint64(u.Floor))
	c.decoded.Store(uint64(u.Decoded)) // last, see Decoded
	c.asked.Store(false)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.changed != nil {
		close(c.changed)
		c.changed = nil
	}
}

var ask = []byte{'\n'}

// Ask makes the tracker send its news, now or as soon as it has some. It does not wait for them. At most one byte is sent
// for each line, so the write never blocks.
func (c *Positions) Ask() {
	if c.asks != nil && !c.asked.Load() && !c.asked.Swap(true) {
		c.asks.Write(ask) //nolint:errcheck // the follower notices the end of the stream
	}
}

// restsAfterLate are the times for which no read waits for a tracker that was late several times in a row. Each such wait
// wastes a read on a replica, which could keep a busy machine overloaded.
var restsAfterLate = wait.Backoff{First: 50 * time.Millisecond, Longest: time.Second}

// isLate reports whether reads should not wait for the tracker.
func (c *Positions) isLate() bool {
	timedOutAt := c.timedOutAt.Load()
	return timedOutAt != 0 && (c.decoded.Load() < timedOutAt || time.Now().UnixNano() < c.retryAfter.Load())
}

// Await waits until the tracker has decoded up to lsn, at most for limit. If that fails, the tracker counts as late.
func (c *Positions) Await(ctx context.Context, lsn wal.LSN, limit time.Duration) bool {
	reached := c.awaitLine(ctx, lsn, limit)
	if reached && c.lateInARow.Load() != 0 {
		c.lateInARow.Store(0)
	}
	if !reached && ctx.Err() == nil {
		c.lateReads.Add(1)
		if now := time.Now(); now.UnixNano() >= c.retryAfter.Load() { // concurrent reads count once
			c.retryAfter.Store(now.Add(restsAfterLate.After(int(c.lateInARow.Add(1) - 1))).UnixNano())
		}
		if at := c.timedOutAt.Load(); at != distrusted {
			c.timedOutAt.CompareAndSwap(at, uint64(lsn))
		}
	}
	return reached
}

// Reaches is like Await, for a position that the primary may not have flushed. So its failure does not count.
func (c *Positions) Reaches(ctx context.Context, lsn wal.LSN, limit time.Duration) bool {
	return c.timedOutAt.Load() != distrusted && c.awaitLine(ctx, lsn, limit)
}

func (c *Positions) awaitLine(ctx context.Context, lsn wal.LSN, limit time.Duration) bool {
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
		c.Ask()
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		case <-timer.C:
			return c.Decoded() >= lsn
		}
	}
}

// Distrust makes the tracker count as late for ever. It is for a tracker that has WAL which the primary has not written, as that of a
// copy of the cluster.
func (c *Positions) Distrust() { c.timedOutAt.Store(distrusted) }

const distrusted = 1<<64 - 1
