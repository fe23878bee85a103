package nodes

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/fresh"
	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/internal/driver/speed"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/wal"
)

// ReplayWaiters holds the reads that wait until a replica has replayed the position that they need. No
// read waits longer than its catch_up. Meanwhile the driver polls each replica, once for all waiting
// reads. The polls also measure how long the replicas need, so that reads do not wait in vain.
type ReplayWaiters struct {
	set *Set

	lacking atomic.Bool // see Lacking; written under mu

	mu     sync.Mutex
	waits  []*replayWait           // guarded by mu
	polled map[*Node]chan struct{} // guarded by mu; replicas for which pollReplay is running, and what ends its pause
	delay  speed.Delay             // guarded by mu
}

// A Wanted is what a read waits for.
type Wanted struct {
	LSN         wal.LSN
	DefaultsLSN wal.LSN // the polls should also bring fresh.Evidence.DefaultsLSN up to here
	Until       time.Time
	CatchUp     time.Duration
}

// A replayWait is the wait of all reads that need the same position by the same time.
type replayWait struct {
	lsn   wal.LSN
	ready chan struct{} // closed when a replica has reached lsn

	// ReplayWaiters.mu guards these. Times are values of Set.Elapsed.
	reads        int
	defaultsLSN  wal.LSN
	begun, until int64         // when a read has first waited for lsn, and when the wait of these reads ends
	inVainAt     time.Duration // after begun: when the last poll was sent that has not ended the wait; negative for none
}

// NewReplayWaiters returns waiters for the replicas of s.
func NewReplayWaiters(s *Set) *ReplayWaiters {
	return &ReplayWaiters{set: s, polled: map[*Node]chan struct{}{}}
}

// failedPollPause is the time between two queries to a replica after an error.
const failedPollPause = 50 * time.Millisecond

// UsualDelay returns how long the fastest replica has needed in the last measurements; 0 if there are too few.
func (p *ReplayWaiters) UsualDelay() time.Duration { return p.delay.Usual() }

// Lacking reports whether the replicas have lacked a position that a read has needed, and no poll has shown it since.
func (p *ReplayWaiters) Lacking() bool { return p.lacking.Load() }

// Measure is for a read that does not wait, although a replica has just lacked a position. Polls find out how long it would have waited.
func (p *ReplayWaiters) Measure(r *Routes, lacked wal.Position) {
	if lacked.Timeline != r.View.Timeline {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delay.Expects(lacked, p.set.Elapsed(), 0)
	p.delay.Lacked()
	p.pollLocked(r)
	p.lacking.Store(len(p.polled) > 0)
}

// Outlook returns the outlook for a position that the primary has not told yet.
func (p *ReplayWaiters) Outlook(r *Routes, catchUp time.Duration) speed.Outlook {
	if !slices.ContainsFunc(r.Current, (*Node).mayAnswer) {
		return speed.FarBehind
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	outlook := p.delay.Outlook(r.View.Timeline, p.set.Elapsed(), catchUp)
	if outlook == speed.FarBehind {
		p.pollLocked(r) // a replica may have joined
	}
	return outlook
}

// Await waits until a replica has reached the position, see [Node.Reached]. It returns false if this takes too
// long. It returns false at once if reads avoid all replicas, or if the replicas need more than CatchUp.
func (p *ReplayWaiters) Await(ctx context.Context, r *Routes, want Wanted) bool {
	if !slices.ContainsFunc(r.Current, (*Node).mayAnswer) {
		return false
	}
	left := time.Until(want.Until)
	w := p.join(r, want, left)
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

// join adds a read that has the time left. It returns nil if the read is not to wait. The delay is measured in any case.
func (p *ReplayWaiters) join(r *Routes, want Wanted, left time.Duration) *replayWait {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.set.Elapsed()
	inTime := p.delay.Expects(wal.Position{Timeline: r.View.Timeline, LSN: want.LSN}, now, want.CatchUp)
	p.pollLocked(r)
	if !inTime || left <= 0 {
		return nil
	}
	begun, until := now, now+int64(left)
	var w *replayWait
	for _, other := range p.waits {
		if other.lsn != want.LSN {
			continue
		}
		begun = other.begun
		if time.Duration(until-other.until).Abs() < speed.PollPause {
			w = other
		}
	}
	if w == nil {
		w = &replayWait{lsn: want.LSN, ready: make(chan struct{}), begun: begun, until: until, inVainAt: -1}
		p.waits = append(p.waits, w)
		for _, wake := range p.polled {
			select {
			case wake <- struct{}{}:
			default:
			}
		}
	}
	w.reads++
	w.defaultsLSN = max(w.defaultsLSN, want.DefaultsLSN)
	return w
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
	for polledAt := int64(-speed.PollPause); ; {
		pause, needed := p.untilPoll(n, polledAt)
		switch {
		case !needed:
			return
		case pause > 0:
			if p.set.Pause(p.set.ended, pause, wake, fault.ErrClosed) != nil {
				return
			}
			continue
		}
		sentAt := p.set.Elapsed()
		answered := p.askReplay(n)
		p.told(n, sentAt)
		polledAt = p.set.Elapsed() // so a slow replica gets pauses too
		if !answered && p.set.Pause(p.set.ended, failedPollPause, nil, fault.ErrClosed) != nil {
			return
		}
	}
}

// untilPoll returns the time until n is to be asked again. If needed is false, pollReplay must end.
func (p *ReplayWaiters) untilPoll(n *Node, polledAt int64) (pause time.Duration, needed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	due := int64(math.MaxInt64)
	switch {
	case len(p.waits) > 0 && p.waitsOnServer(n):
		due = polledAt + int64(speed.PollPause)
	case len(p.waits) > 0:
		for _, w := range p.waits {
			due = min(due, w.begun+int64(p.delay.NextPollOfWait(time.Duration(polledAt-w.begun), time.Duration(w.until-w.begun))))
		}
	case p.delay.Measuring():
		due = p.delay.NextPoll(polledAt)
	default:
		delete(p.polled, n)
		p.lacking.Store(false)
		return 0, false
	}
	return time.Duration(due - p.set.Elapsed()), true
}

// waitsOnServer reports whether n has WAIT FOR.
func (p *ReplayWaiters) waitsOnServer(n *Node) bool {
	v := In(p.set.View(), n.name)
	return v != nil && v.Version >= 190000 && p.set.Proof() == front.ByWAL && !n.Path().Shares()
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
	next, defaultsLSN := p.needs()
	call.CheckDefaults = n.fitness.defaults.LSN() < defaultsLSN && p.set.TellsDefaults()
	if !p.waitsOnServer(n) || conn.Pooled() {
		next = 0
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
	if err != nil || !fresh.Verify(fresh.AnyPosition(p.set.View().Timeline), n.Proof(conn, call)).Fresh() {
		return false
	}
	if reached {
		n.load.SawReplay(next)
	}
	if next != 0 && call.Position < next {
		p.delay.Lacked() // before the server has waited for it
	}
	return true
}

// needs returns the lowest position that a read waits for, and the highest Wanted.DefaultsLSN. Both are 0 if none waits.
func (p *ReplayWaiters) needs() (lowest, defaultsLSN wal.LSN) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, w := range p.waits {
		if lowest == 0 || w.lsn < lowest {
			lowest = w.lsn
		}
		defaultsLSN = max(defaultsLSN, w.defaultsLSN)
	}
	return lowest, defaultsLSN
}

// told ends the wait of all reads that n can answer, after a poll that was sent at polledAt.
func (p *ReplayWaiters) told(n *Node, polledAt int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	reached := n.Reached()
	p.waits = slices.DeleteFunc(p.waits, func(w *replayWait) bool {
		if w.lsn > reached {
			w.inVainAt = max(w.inVainAt, time.Duration(polledAt-w.begun))
			return false
		}
		p.delay.WaitEnded(max(time.Duration(polledAt-w.begun), 0), w.inVainAt)
		close(w.ready)
		return true
	})
	p.delay.Saw(reached, p.set.Elapsed(), len(p.waits) > 0)
	if !p.delay.Measuring() {
		p.lacking.Store(false)
	}
}
