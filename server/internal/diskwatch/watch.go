package diskwatch

import (
	"context"
	"path/filepath"
	"sync"
	"time"

	"github.com/heliosdb/helios/wal"
)

// ShortestStall is how long a wait must last until it counts.
const ShortestStall = 5 * time.Second

// A Condition is the result of the observations so far. The zero Condition shows no fault.
type Condition struct {
	CommitsWait bool          // commits of the primary have waited for ShortestStall, and the WAL has stood still
	Stall       time.Duration // see failover.Report.DiskStall
	Works       time.Duration // see failover.Report.DiskWorks
}

// A Watch observes the disks of one node. One goroutine calls Primary, Standby or Rest about once a second, while another
// one runs Run. None of the three waits for a write.
type Watch struct {
	wal, data, state *volume

	flushed wal.Position  // end of the primary's WAL at the last observation
	wait    Wait          // what the last observation has found, if that was a wait for a volume
	since   time.Duration // when that wait began
	written uint64        // see volume.written
	movedAt time.Duration // when written last changed during the wait

	tests      bool          // the last observation has tested the disks of a standby
	worksSince time.Duration // when these tests began, or one was last seen to fail or to hang
}

// New returns a Watch for a server's data directory and its companion's state directory.
func New(dataDir, stateDir string) *Watch {
	return &Watch{wal: newVolume(filepath.Join(dataDir, "pg_wal")), data: newVolume(dataDir), state: newVolume(stateDir)}
}

// Run carries out the tests. It returns when ctx has ended and no test waits for its disk.
func (w *Watch) Run(ctx context.Context) {
	var volumes sync.WaitGroup
	for _, v := range []*volume{w.wal, w.data, w.state} {
		volumes.Go(func() { v.run(ctx) })
	}
	volumes.Wait()
}

// Rest forgets the observations, for a node that is neither a primary nor asked for a test.
func (w *Watch) Rest() Condition {
	*w = Watch{wal: w.wal, data: w.data, state: w.state}
	return Condition{}
}

// Primary observes a primary whose flushed WAL ends at the given position. It calls sessions only if that has not moved.
func (w *Watch) Primary(now time.Duration, flushed wal.Position, sessions func() Wait) Condition {
	wait := NoWait
	if flushed == w.flushed {
		wait = sessions()
	}
	awaited := w.awaited(now, wait)
	if awaited == nil {
		w.Rest()
		w.flushed = flushed
		return Condition{}
	}
	written := awaited.written()
	if w.wait == NoWait {
		w.since, w.movedAt = now, now
	} else if written != w.written {
		w.movedAt = now
	}
	w.wait, w.written = wait, written
	return Condition{CommitsWait: now-w.since >= ShortestStall, Stall: stall(now - w.movedAt)}
}

// awaited returns the volume that sessions wait for; nil if there is none.
func (w *Watch) awaited(now time.Duration, wait Wait) *volume {
	switch {
	case wait == NoWait:
		return nil
	case wait == WaitsForWAL, w.wal.retest(now).running:
		return w.wal
	case w.wait == WaitsForWAL: // the test has only just begun
		return w.wal
	case w.data.retest(now).running:
		return w.data
	}
	return nil
}

// Standby tests the disks of a standby, including that of the state directory: a promotion writes there first.
func (w *Watch) Standby(now time.Duration) Condition {
	if !w.tests {
		w.Rest()
		w.tests, w.worksSince = true, now
	}
	oldest := now // the start of the oldest test that was not known to have ended
	for _, v := range []*volume{w.wal, w.data, w.state} {
		last := v.retest(now)
		if last.running || last.began >= w.worksSince {
			oldest = min(oldest, last.began)
		}
		if last.err != nil {
			w.worksSince = now
		}
	}
	hangs := stall(now - oldest)
	if hangs > 0 {
		w.worksSince = now
	}
	return Condition{Stall: hangs, Works: max(0, oldest-w.worksSince)}
}

// stall returns d if it is long enough to count, and otherwise 0.
func stall(d time.Duration) time.Duration {
	if d < ShortestStall {
		return 0
	}
	return d
}
