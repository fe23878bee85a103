package consensus

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/heliosdb/helios/internal/wait"
)

// A pulse is the periodic work of the leader for its followers: it sends heartbeats, and log
// entries that a follower may lack. Raft itself does this work for each follower at a different
// time, which causes most of the CPU use of an idle cluster. The pulse serves all followers at
// once, together with the other periodic work of the process.
type pulse struct {
	n       *Node
	stopped chan struct{}

	nextBeat     time.Time // when the next heartbeats are due
	committed    uint64    // commit index at the last tick
	announced    uint64    // highest commit index that needs no further announcement to the followers
	barrierIndex uint64    // log index of the last barrier; while the log is shorter, raft has not accepted the barrier
	stuck        bool      // the last tick found uncommitted entries, and no new commit since the tick before

	nextRepair  time.Time     // earliest time of the next repair
	repairPause time.Duration // time between two repairs

	barrierPending atomic.Bool // raft has not accepted the last barrier yet
}

// maxRepairPause is the longest pause between two repairs that do not help. Each repair adds an
// entry to the log on every disk.
const maxRepairPause = 10 * time.Second

// startPulse starts the pulse. It runs until stop is called.
func (n *Node) startPulse() (stop func()) {
	p := &pulse{n: n, stopped: make(chan struct{})}
	n.running.Go(p.run)
	return sync.OnceFunc(func() { close(p.stopped) })
}

func (p *pulse) run() {
	next := time.NewTimer(wait.Next(p.n.timings.tickInterval()))
	defer next.Stop()
	for {
		select {
		case <-p.n.closing:
			return
		case <-p.stopped:
			return
		case <-next.C:
		}
		if p.n.raft.State() == raft.Leader { // if the node no longer leads, the pulse is about to be stopped
			p.tick(time.Now())
		}
		next.Reset(wait.Next(p.n.timings.tickInterval()))
	}
}

// tick sends heartbeats if they are due, and starts a repair if one is needed.
func (p *pulse) tick(now time.Time) {
	n := p.n
	others, voters := false, 0
	for _, s := range n.servers() {
		others = others || string(s.ID) != n.name
		if s.Suffrage == raft.Voter {
			voters++
		}
	}
	n.updateTimings(func(t *timingState) { t.pulse = voters > 1 })
	if !others {
		return
	}
	n.resignIfDiskHangs(now)
	if every := n.timings.heartbeatInterval(); !now.Before(p.nextBeat) {
		p.nextBeat = now.Add(every - n.timings.tickInterval()/2)
		if !n.waitsForDisk() {
			n.raft.VerifyLeader() // sends heartbeats at once; Verify counts the answers
		}
	}
	if !n.transferring() {
		p.repair(now)
	}
}

// repair makes raft send the entries and the commit index that a follower may lack. Raft sends them
// with each new entry, or else after [raftCommitInterval]. So repair adds an entry without content.
func (p *pulse) repair(now time.Time) {
	committed, last := p.n.raft.CommitIndex(), p.n.raft.LastIndex()
	// If the commit index has changed, new entries probably follow soon. They tell the followers
	// the commit index, so no repair is needed.
	still := committed == p.committed
	stuck := still && committed < last
	back, lost := p.n.transport.needsRepair()
	broken := back || lost || (stuck && p.stuck)
	p.committed, p.stuck = committed, stuck
	switch {
	case last < p.barrierIndex, still && committed > p.announced:
	case broken && !now.Before(p.nextRepair):
		p.repairPause = wait.Backoff{First: max(p.repairPause, p.n.timings.tickInterval()), Longest: maxRepairPause}.After(1)
		p.nextRepair = now.Add(p.repairPause)
	default:
		if !broken && now.Sub(p.nextRepair) > p.repairPause {
			p.repairPause = 0
		}
		return
	}
	if p.barrierPending.Swap(true) {
		return
	}
	p.barrierIndex, p.announced = last+1, committed
	if committed == last {
		p.announced = p.barrierIndex // the commit of the barrier itself needs no announcement
	}
	p.n.transport.noteRepair()
	p.n.running.Go(func() {
		p.n.raft.Barrier(0) // the next tick sees whether the barrier was accepted and committed
		p.barrierPending.Store(false)
	})
}
