package nodes

import (
	"slices"
	"time"

	"github.com/heliosdb/helios/wal"
)

// A replayDelay measures how long the fastest replica needs for a position that it lacks. It follows one
// position at a time until a replica has it, also if no read waits for it any more. Times are values of
// Set.Elapsed. The zero value expects no delay.
type replayDelay struct {
	target   wal.Position // the position that is followed; zero for none
	begun    int64        // when a read first needed it
	wantedAt int64        // when a read has last asked for the outlook or for a position
	lacked   bool         // whether a replica is known to have lacked it since begun
	lackedAt int64        // when a poll has last shown that

	last  [5]time.Duration // the last measurements
	usual time.Duration    // their median, so that one or two pauses of a replica keep no read from waiting
}

// followedFor is the time without a read after which a measurement ends.
const followedFor = time.Second

// outlook returns the outlook for a position that is at least as new as the target.
func (d *replayDelay) outlook(timeline wal.Timeline, now int64, catchUp time.Duration) Outlook {
	d.wantedAt = now
	if d.target.Timeline != timeline {
		d.target = wal.Position{}
	}
	following, slow := d.target.LSN != 0, d.usual > catchUp
	switch {
	case following && (slow || time.Duration(now-d.begun) > catchUp):
		return FarBehind
	case slow:
		return Slow
	default:
		return InTime
	}
}

// expects reports whether a replica is likely to replay at within catchUp. It begins a measurement if none is running.
func (d *replayDelay) expects(at wal.Position, now int64, catchUp time.Duration) bool {
	outlook := d.outlook(at.Timeline, now, catchUp)
	switch {
	case d.target.LSN == 0:
		d.target, d.begun, d.lackedAt = at, now, now
		d.lacked = outlook == Slow // such a read has asked for a proof first
	case at.LSN < d.target.LSN: // the replicas may be just before it
		return d.usual <= catchUp
	}
	return outlook == InTime
}

// nextPoll returns when to ask again while no read waits.
func (d *replayDelay) nextPoll(polledAt int64) int64 {
	if polledAt < d.begun && !d.lacked {
		return d.begun
	}
	polledAt = max(polledAt, d.begun)
	return polledAt + int64(min(max(time.Duration(polledAt-d.begun)/8, d.usual/8, PollPause), longestPollPause))
}

// saw notes the position of a replica.
//
// A position that the replica had at the first query says nothing: it may have been committed long ago.
func (d *replayDelay) saw(reached wal.LSN, now int64, readsWait bool) {
	if d.target.LSN == 0 {
		return
	}
	wanted := readsWait || time.Duration(now-d.wantedAt) < followedFor
	if reached < d.target.LSN && wanted {
		d.lacked, d.lackedAt = true, now
		return
	}
	if d.lacked {
		copy(d.last[1:], d.last[:])
		d.last[0] = time.Duration((d.lackedAt+now)/2 - d.begun) // it has got the position between two polls
		sorted := d.last
		slices.Sort(sorted[:])
		d.usual = sorted[len(sorted)/2]
	}
	d.target = wal.Position{}
}
