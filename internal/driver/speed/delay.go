package speed

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/wal"
)

// A Delay measures how long the fastest replica needs for a position that it lacks. It follows one
// position at a time until a replica has it, also if no read waits for it any more. Times are values of
// nodes.Set.Elapsed. The zero value expects no delay. Only Usual and Lacked are safe for concurrent use.
type Delay struct {
	target   wal.Position // the position that is followed; zero for none
	begun    int64        // when a read first needed it
	wantedAt int64        // when a read has last asked for the outlook or for a position
	lacked   atomic.Bool  // whether a replica is known to have lacked it since begun
	lackedAt int64        // when a poll has last shown that

	last  [5]time.Duration // the last measurements
	usual atomic.Int64     // their median, so that one or two pauses of a replica keep no read from waiting

	pollPlan
}

// Usual returns how long the fastest replica has needed in the last measurements; 0 if there are too few.
func (d *Delay) Usual() time.Duration { return time.Duration(d.usual.Load()) }

// Measuring reports whether a position is followed.
func (d *Delay) Measuring() bool { return d.target.LSN != 0 }

// Lacked notes that a replica has lacked the position that is followed.
func (d *Delay) Lacked() { d.lacked.Store(true) }

// An Outlook says what a read with a new position can expect of the replicas.
type Outlook uint8

// The outlooks, from the best to the worst.
const (
	InTime    Outlook = iota // a replica is likely to replay the position within catch_up
	Slow                     // replicas usually need longer, but one may have the position already
	FarBehind                // no replica has the position, and none is likely to get it within catch_up
)

// followedFor is the time without a read after which a measurement ends.
const followedFor = time.Second

// Outlook returns the outlook for a position that is at least as new as the target.
func (d *Delay) Outlook(timeline wal.Timeline, now int64, catchUp time.Duration) Outlook {
	d.wantedAt = now
	if d.target.Timeline != timeline {
		d.target = wal.Position{}
	}
	following, slow := d.target.LSN != 0, d.Usual() > catchUp
	switch {
	case following && (slow || time.Duration(now-d.begun) > catchUp):
		return FarBehind
	case slow:
		return Slow
	default:
		return InTime
	}
}

// Expects reports whether a replica is likely to replay at within catchUp. It begins a measurement if none is running.
func (d *Delay) Expects(at wal.Position, now int64, catchUp time.Duration) bool {
	outlook := d.Outlook(at.Timeline, now, catchUp)
	switch {
	case d.target.LSN == 0:
		d.target, d.begun, d.lackedAt = at, now, now
		d.lacked.Store(outlook == Slow) // such a read has asked for a proof first
	case at.LSN < d.target.LSN: // the replicas may be just before it
		return d.Usual() <= catchUp
	}
	return outlook == InTime
}

// NextPoll returns when to ask again while no read waits.
func (d *Delay) NextPoll(polledAt int64) int64 {
	if polledAt < d.begun && !d.lacked.Load() {
		return d.begun
	}
	polledAt = max(polledAt, d.begun)
	return polledAt + int64(min(max(time.Duration(polledAt-d.begun)/8, d.Usual()/8, PollPause), longestPollPause))
}

// Saw notes the position of a replica.
//
// A position that the replica had at the first query says nothing: it may have been committed long ago.
func (d *Delay) Saw(reached wal.LSN, now int64, readsWait bool) {
	if d.target.LSN == 0 {
		return
	}
	wanted := readsWait || time.Duration(now-d.wantedAt) < followedFor
	if reached < d.target.LSN && wanted {
		d.lacked.Store(true)
		d.lackedAt = now
		return
	}
	if d.lacked.Load() {
		copy(d.last[1:], d.last[:])
		d.last[0] = time.Duration((d.lackedAt+now)/2 - d.begun) // it has got the position between two polls
		sorted := d.last
		slices.Sort(sorted[:])
		d.usual.Store(int64(sorted[len(sorted)/2]))
	}
	d.target = wal.Position{}
}
