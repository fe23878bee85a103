package agent

import (
	"context"
	"time"

	"github.com/heliosdb/helios/wal"
)

// A tornRecord knows whether all that a running standby has past a fork is the beginning of one record. Such a standby
// has not diverged: PostgreSQL changes to a timeline if its replay has not passed the fork (rescanLatestTimeLine in
// xlogrecovery.c). The replay position alone proves nothing, because a paused or slow standby has complete records
// ahead of it. So the files are read. The zero value is ready; only the holder of Agent.serverLock uses it.
type tornRecord struct {
	started  time.Time    // of the server
	received wal.Position // when its files were read
	fork     wal.LSN      // where its complete records ended; 0 if that was elsewhere

	waitsSince time.Duration // when its replay was first seen waiting at the fork; 0 if it does not wait
}

// A recordReader reads the WAL of a standby.
type recordReader interface {
	RecordsEndAt(ctx context.Context, at wal.Position) (bool, error)
}

// endOfRecords returns the position of a standby without a torn record that begins at fork. If it is not known that
// there is nothing else, it returns the received position.
func (t *tornRecord) endOfRecords(ctx context.Context, files recordReader, f facts, fork wal.LSN) wal.Position {
	received, clipped := f.position(), wal.Position{Timeline: f.Timeline, LSN: fork}
	delayed := f.Delay != "" || f.Unnoticed // its companion may continue to write WAL after the torn record
	if fork == 0 || received.LSN <= fork || f.Replay > fork || delayed {
		return received
	}
	if t.fork == fork && t.received == received && t.started.Equal(f.StartedAt) {
		return clipped
	}
	*t = tornRecord{started: f.StartedAt, received: received}
	if ends, err := files.RecordsEndAt(ctx, clipped); err != nil || !ends {
		return received
	}
	t.fork = fork
	return clipped
}

// tornPatience is how long the replay may wait at a torn record although the next timeline is there.
const tornPatience = 5 * time.Second

// isStuck reports whether the standby needs a restart to get past the torn record. Earlier minor versions of PostgreSQL
// wait for its rest on the new timeline. [pgctl.Instance.Rejoin] erases the record.
// The parameter offered says that the relay has the new timeline.
func (t *tornRecord) isStuck(f facts, offered bool, now time.Duration) bool {
	waits := t.fork != 0 && f.Replay == t.fork && t.started.Equal(f.StartedAt) && offered && !f.Paused
	switch {
	case !waits:
		t.waitsSince = 0
	case t.waitsSince == 0:
		t.waitsSince = now
	}
	return waits && now-t.waitsSince >= tornPatience
}
