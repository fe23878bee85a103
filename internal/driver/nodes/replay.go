package nodes

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/wal"
)

// ReplayWaiters holds the reads that wait until a replica has replayed the position that they need. No
// read waits longer than its catch_up. Meanwhile the driver polls each replica, once for all waiting
// reads.
type ReplayWaiters struct {
	set *Set

	mu      sync.Mutex
	waiting map[chan struct{}]wal.LSN // guarded by mu; the position that each read needs, by the channel that ends its wait
	polled  map[*Node]bool            // guarded by mu; replicas for which pollReplay is running
	missed  int                       // guarded by mu; number of failed waits since the last successful one
	last    time.Time                 // guarded by mu; end of the last failed wait
	longest time.Duration             // guarded by mu; catch_up of the read whose wait has failed last
}

// NewReplayWaiters returns waiters for the replicas of s.
func NewReplayWaiters(s *Set) *ReplayWaiters { return &ReplayWaiters{set: s} }

// pollPause is the time between two questions to a replica, and failedPollPause the time after an
// error.
const (
	pollPause       = 500 * time.Microsecond
	failedPollPause = 50 * time.Millisecond
)

// For some time after a failed wait, reads do not wait for a replica, see missedBy.
// longestWaitersRest is the maximum of this time, in multiples of catch_up.
const longestWaitersRest = 10

// Await waits until a replica is known to have replayed lsn. It returns false if this takes
// too long. It returns false at once if reads avoid all replicas, or if reads with the same catch_up
// have just waited in vain.
func (p *ReplayWaiters) Await(ctx context.Context, r *Routes, lsn wal.LSN, until time.Time, catchUp time.Duration) bool {
	s := p.set
	ready := make(chan struct{})
	if !slices.ContainsFunc(r.Current, (*Node).mayAnswer) || !p.join(ready, lsn, time.Now(), catchUp) {
		return false
	}
	for _, n := range r.Current {
		if n.mayAnswer() && p.claim(n) && !s.Go(func() { p.pollReplay(n) }) {
			return false
		}
	}
	timer := time.NewTimer(time.Until(until))
	defer timer.Stop()
	select {
	case <-ready:
		return true
	case <-timer.C:
		p.missedBy(ready, time.Now(), catchUp)
	case <-ctx.Done():
		p.leave(ready)
	case <-s.ended.Done():
	}
	return false
}

// pollReplay asks n for its replay position again and again, as long as reads wait.
func (p *ReplayWaiters) pollReplay(n *Node) {
	for pause := time.Duration(0); wait.For(p.set.ended, pause) == nil; {
		pause = pollPause
		if !p.askReplay(n) {
			pause = failedPollPause
		}
		if !p.told(n) {
			return
		}
	}
}

// askReplay asks n for its replay position, and reports whether it got one. After an error, reads
// continue to wait for other replicas.
//
// With PostgreSQL 19 or newer, askReplay also lets the server wait until it has replayed the lowest
// position that a waiting read needs. The limit is 5 ms, so that askReplay soon notices new reads.
func (p *ReplayWaiters) askReplay(n *Node) bool {
	ctx, cancel := p.set.ProbeContext()
	defer cancel()
	conn, err := n.Borrow(ctx)
	if err != nil {
		return false
	}
	defer n.GiveBack(conn, nil)
	conn.AvoidSerializable = !p.set.View().Settings.SnapshotPerStmt
	call := n.NewCall(conn)
	call.Check, call.CheckApart = true, true // WAIT FOR must not run in a transaction that has a snapshot
	var next wal.LSN
	if v := In(p.set.View(), n.name); v != nil && v.Version >= 190000 && p.set.Proof() == front.ByWAL {
		next = p.next()
		call.Main = pool.OneShot("WAIT FOR LSN '" + next.String() + "' WITH (MODE 'standby_replay', TIMEOUT '5ms', NO_THROW)")
		if conn.Bind(call.Main, nil, nil) != nil {
			return false
		}
	}
	if conn.Send(ctx) != nil {
		return false
	}
	event, err := conn.Next(ctx)
	reached := err == nil && event == pool.EventRow && string(conn.Row()[0]) == "success"
	if event != pool.EventEnd {
		err = errors.Join(err, conn.Drain(ctx))
	}
	replays := err == nil && call.HasPosition && call.Recovering && call.Position != 0
	if !replays || !n.Vouches(conn, call) || conn.Pooled() {
		return false
	}
	if reached {
		n.load.SawReplay(next)
	}
	return true
}

// next returns the lowest position that a read waits for.
func (p *ReplayWaiters) next() wal.LSN {
	p.mu.Lock()
	defer p.mu.Unlock()
	lowest := wal.LSN(math.MaxUint64)
	for _, lsn := range p.waiting {
		lowest = min(lowest, lsn)
	}
	return lowest
}

// join adds a read that needs lsn. It returns false if reads with this catch_up do not wait at present.
func (p *ReplayWaiters) join(ready chan struct{}, lsn wal.LSN, now time.Time, catchUp time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.restsLocked(now, catchUp) {
		return false
	}
	if p.waiting == nil {
		p.waiting, p.polled = map[chan struct{}]wal.LSN{}, map[*Node]bool{}
	}
	p.waiting[ready] = lsn
	return true
}

// claim reports whether the caller must start pollReplay for n.
func (p *ReplayWaiters) claim(n *Node) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.polled[n] {
		return false
	}
	p.polled[n] = true
	return true
}

// told ends the wait of all reads that n can answer. It returns false if no other read waits.
func (p *ReplayWaiters) told(n *Node) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	replayed := n.load.Replay()
	for ready, lsn := range p.waiting {
		if lsn <= replayed {
			delete(p.waiting, ready)
			close(ready)
			p.missed = 0
		}
	}
	if len(p.waiting) > 0 {
		return true
	}
	delete(p.polled, n)
	return false
}

// leave removes a read that does not wait any more.
func (p *ReplayWaiters) leave(ready chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.waiting, ready)
}

// missedBy removes a read that has waited in vain. After that, reads with the same or a shorter
// catch_up do not wait at all for some time. This time grows with each failure. Reads that waited
// together count as one failure.
func (p *ReplayWaiters) missedBy(ready chan struct{}, now time.Time, catchUp time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.waiting, ready)
	if !p.restsLocked(now, catchUp) {
		p.missed, p.last, p.longest = min(p.missed+1, longestWaitersRest), now, catchUp
	}
}

// restsLocked reports whether reads with this catch_up do not wait, because others have waited in vain.
func (p *ReplayWaiters) restsLocked(now time.Time, catchUp time.Duration) bool {
	return catchUp <= p.longest && now.Before(p.last.Add(time.Duration(p.missed)*catchUp))
}
