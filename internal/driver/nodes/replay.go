package nodes

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/wal"
)

// ReplayWaiters holds the reads that wait until a replica has replayed the position that they need. No
// read waits longer than its catch_up. Meanwhile the driver polls each replica, once for all waiting
// reads. The polls also measure how long the replicas need, so that reads do not wait in vain.
type ReplayWaiters struct {
	set *Set

	mu     sync.Mutex
	waits  []*replayWait           // guarded by mu
	polled map[*Node]chan struct{} // guarded by mu; replicas for which pollReplay is running, and what ends its pause
	delay  replayDelay             // guarded by mu
}

// A replayWait is the wait of all reads that need the same position.
type replayWait struct {
	lsn   wal.LSN
	reads int           // guarded by ReplayWaiters.mu
	ready chan struct{} // closed when a replica has reached lsn
}

// NewReplayWaiters returns waiters for the replicas of s.
func NewReplayWaiters(s *Set) *ReplayWaiters {
	return &ReplayWaiters{set: s, polled: map[*Node]chan struct{}{}}
}

// Times between two queries to a replica.
const (
	PollPause        = 500 * time.Microsecond // while reads wait
	longestPollPause = 25 * time.Millisecond  // while only the delay is measured
	failedPollPause  = 50 * time.Millisecond  // after an error
)

// An Outlook says what a read with a new position can expect of the replicas.
type Outlook uint8

// The outlooks, from the best to the worst.
const (
	InTime    Outlook = iota // a replica is likely to replay the position within catch_up
	Slow                     // replicas usually need longer, but one may have the position already
	FarBehind                // no replica has the position, and none is likely to get it within catch_up
)

// UsualDelay returns how long the fastest replica has needed in the last measurements; 0 if there are too few.
func (p *ReplayWaiters) UsualDelay() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.delay.usual
}

// Outlook returns the outlook for a position that the primary has not told yet.
func (p *ReplayWaiters) Outlook(r *Routes, catchUp time.Duration) Outlook {
	if !slices.ContainsFunc(r.Current, (*Node).mayAnswer) {
		return FarBehind
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	outlook := p.delay.outlook(r.View.Timeline, p.set.Elapsed(), catchUp)
	if outlook == FarBehind {
		p.pollLocked(r) // a replica may have joined
	}
	return outlook
}

// Await waits until a replica has reached lsn, see [Node.Reached]. It returns false if this takes too
// long. It returns false at once if reads avoid all replicas, or if the replicas need more than catchUp.
func (p *ReplayWaiters) Await(ctx context.Context, r *Routes, lsn wal.LSN, until time.Time, catchUp time.Duration) bool {
	if !slices.ContainsFunc(r.Current, (*Node).mayAnswer) {
		return false
	}
	left := time.Until(until)
	w := p.join(r, lsn, left > 0, catchUp)
	if w == nil {
		return false
	}
	timer := time.NewTimer(left)
	defer timer.Stop()
	select {
	case <-w.ready:
		return true
	case <-timer.C:
	case <-ctx.Done():
	case <-p.set.ended.Done():
	}
	p.leave(w)
	return false
}

// join adds a read that needs lsn. It returns nil if the read is not to wait. The delay is measured in any case.
func (p *ReplayWaiters) join(r *Routes, lsn wal.LSN, mayWait bool, catchUp time.Duration) *replayWait {
	p.mu.Lock()
	defer p.mu.Unlock()
	inTime := p.delay.expects(wal.Position{Timeline: r.View.Timeline, LSN: lsn}, p.set.Elapsed(), catchUp)
	p.pollLocked(r)
	if !inTime || !mayWait {
		return nil
	}
	if len(p.waits) == 0 {
		for _, wake := range p.polled {
			select {
			case wake <- struct{}{}:
			default:
			}
		}
	}
	i := slices.IndexFunc(p.waits, func(w *replayWait) bool { return w.lsn == lsn })
	if i < 0 {
		i, p.waits = len(p.waits), append(p.waits, &replayWait{lsn: lsn, ready: make(chan struct{})})
	}
	p.waits[i].reads++
	return p.waits[i]
}

// leave removes a read that does not wait any more.
func (p *ReplayWaiters) leave(w *replayWait) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w.reads--
	p.waits = slices.DeleteFunc(p.waits, func(w *replayWait) bool { return w.reads == 0 })
}

// pollLocked starts pollReplay for each replica that may answer and has none.
func (p *ReplayWaiters) pollLocked(r *Routes) {
	for _, n := range r.Current {
		if p.polled[n] == nil && n.mayAnswer() {
			wake := make(chan struct{}, 1)
			p.polled[n] = wake
			p.set.Go(func() { p.pollReplay(n, wake) })
		}
	}
}

// pollReplay asks n for its replay position again and again, as long as reads wait or the delay is measured.
func (p *ReplayWaiters) pollReplay(n *Node, wake <-chan struct{}) {
	for {
		answered := p.askReplay(n)
		pause, needed := p.told(n)
		if !needed {
			return
		}
		changed := wake
		if !answered {
			pause, changed = failedPollPause, nil
		}
		if p.set.Pause(p.set.ended, pause, changed, fault.ErrClosed) != nil {
			return
		}
	}
}

// HasReplayed reports whether the replica n has replayed lsn. It asks n if that is not known.
func (p *ReplayWaiters) HasReplayed(n *Node, lsn wal.LSN) bool {
	return n.Reached() >= lsn || (p.askReplay(n) && n.Reached() >= lsn)
}

// askReplay asks n for its replay position, and reports whether it got one. After an error, reads
// continue to wait for other replicas.
//
// With PostgreSQL 19 or newer, askReplay also lets the server wait until it has replayed the lowest
// position that a waiting read needs. The limit is 5 ms, so that askReplay soon notices new reads.
func (p *ReplayWaiters) askReplay(n *Node) bool {
	ctx, cancel := p.set.ProbeContext()
	defer cancel()
	conn, err := n.Own(ctx)
	if err != nil {
		return false
	}
	defer n.GiveBackOwn(conn)
	conn.AvoidSerializable = !p.set.View().Settings.SnapshotPerStmt
	call := n.NewCall(conn)
	call.Check, call.CheckApart = true, true // WAIT FOR must not run in a transaction that has a snapshot
	var next wal.LSN
	if v := In(p.set.View(), n.name); v != nil && v.Version >= 190000 && p.set.Proof() == front.ByWAL && !conn.Pooled() {
		next = p.next()
	}
	if next != 0 {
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
	if err == nil && call.HasPosition && !call.Recovering {
		n.Probe() // it was promoted
	}
	replays := err == nil && call.HasPosition && call.Recovering && call.Position != 0
	if !replays || !n.Vouches(conn, call) {
		return false
	}
	if reached {
		n.load.SawReplay(next)
	}
	if next != 0 && call.Position < next {
		p.lacked()
	}
	return true
}

// next returns the lowest position that a read waits for; 0 if none waits.
func (p *ReplayWaiters) next() (lowest wal.LSN) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, w := range p.waits {
		if lowest == 0 || w.lsn < lowest {
			lowest = w.lsn
		}
	}
	return lowest
}

// lacked notes that a replica has not had a position before the server waited for it.
func (p *ReplayWaiters) lacked() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delay.lacked = true
}

// told ends the wait of all reads that n can answer. It returns whether n is to be asked again, and when.
func (p *ReplayWaiters) told(n *Node) (pause time.Duration, needed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	reached := n.Reached()
	p.waits = slices.DeleteFunc(p.waits, func(w *replayWait) bool {
		if w.lsn > reached {
			return false
		}
		close(w.ready)
		return true
	})
	age, measuring := p.delay.saw(reached, p.set.Elapsed(), len(p.waits) > 0)
	switch {
	case len(p.waits) > 0:
		return PollPause, true
	case measuring:
		return min(max(age/8, PollPause), longestPollPause), true
	default:
		delete(p.polled, n)
		return 0, false
	}
}
