package failover

import (
	"fmt"
	"maps"
	"time"

	"github.com/heliosdb/helios/wal"
)

// A branch is the true identity of a timeline: two branches may have the same number.
type branch struct {
	number wal.Timeline
	parent *branch
	begin  wal.LSN
	sum    uint32  // stands for the checksum of the branch's WAL
	ended  wal.LSN // the most WAL that was written on the branch
}

// newBranch returns a branch with WAL that no other branch has.
func (w *world) newBranch(number wal.Timeline, parent *branch, begin wal.LSN) *branch {
	w.branches = append(w.branches, &branch{number: number, parent: parent, begin: begin, sum: uint32(len(w.branches) + 1)})
	return w.branches[len(w.branches)-1]
}

// switchPoint returns the position in the history file of the branch's timeline. A primary that
// continues from a snapshot begins a branch, but no timeline.
func (b *branch) switchPoint() wal.LSN {
	for b.parent != nil && b.parent.number == b.number {
		b = b.parent
	}
	return b.begin
}

// A place is a WAL position on a branch.
type place struct {
	branch *branch
	lsn    wal.LSN
}

// holds reports whether q is in the history of p.
func (p place) holds(q place) bool {
	limit := p.lsn
	for b := p.branch; b != nil; b = b.parent {
		if b == q.branch {
			return q.lsn <= limit
		}
		limit = min(limit, b.begin)
	}
	return false
}

// fork returns the last place that p and q have in common.
func (p place) fork(q place) place {
	for {
		if q.holds(p) {
			return p
		}
		if at := (place{p.branch, min(p.lsn, q.limitOn(p.branch))}); at.lsn > p.branch.begin || p.branch.parent == nil {
			return at
		}
		p = place{p.branch.parent, p.branch.begin}
	}
}

// limitOn returns the LSN at which branch b ends in the history of p.
func (p place) limitOn(b *branch) wal.LSN {
	limit := p.lsn
	for c := p.branch; c != nil; c = c.parent {
		if c == b {
			return limit
		}
		limit = min(limit, c.begin)
	}
	return 0
}

func (p place) position() wal.Position { return wal.Position{Timeline: p.branch.number, LSN: p.lsn} }

// A disk is what a node has stored. An empty disk is on a branch with the number 0.
type disk struct {
	at       place
	standby  bool  // the server has a standby.signal
	walEpoch Epoch // the last epoch in which the node wrote or received WAL
	promised Epoch // the newest epoch that the node promised
	halted   Epoch // the epoch in which the server was shut down for a switchover
}

func (d disk) empty() bool { return d.at.branch.number == 0 }

// A simNode is a simulated machine with a companion and a PostgreSQL server.
type simNode struct {
	w         *world
	name      string
	clockRate float64 // speed of the node's clock; 1 is exact

	// The machine and its processes.
	power     bool // the kernel runs
	gone      bool // the node does not come back for now
	companion bool
	postgres  bool
	frozen    bool
	backlog   []func() // messages that arrived while the node was frozen
	run       uint64   // number of the companion's run; timers of older runs do nothing

	disk
	relayNode

	// In the companion's memory.
	seq           uint64
	term, number  uint64
	assignment    Assignment
	leaseUntil    time.Duration // end of the lease by the node's own clock
	leaseEpoch    Epoch
	returnedLease Epoch
	gate          GateState
	confirmed     map[string]wal.LSN
	acked         wal.LSN
	streamed      time.Duration // true time when the node last received WAL
	relayed       bool          // the companion can send other nodes all of the server's WAL
	busy          time.Duration // true time until which PostgreSQL is starting or being rewound
	promoting     bool
	missing       string // see Report.Lacks
	served        bool   // the companion has had a lease, or has promoted its standby
	shutdown      Shutdown
	halting       uint64 // the run in which the machine is shut down
	drained       uint64 // the run in which the server has written its last record
	engine        *Engine
	timer         uint64
	slow          int // on average, the node takes part in only one of this many rounds of replication
}

// clock returns the time that the node's clock shows.
func (n *simNode) clock() time.Duration { return time.Duration(float64(n.w.now) * n.clockRate) }

func (n *simNode) wall() time.Time { return time.Unix(0, 0).Add(n.clock()) }

// alive reports whether the companion runs and is not frozen.
func (n *simNode) alive() bool { return n.power && n.companion && !n.frozen }

// serves reports whether PostgreSQL answers.
func (n *simNode) serves() bool {
	return n.power && n.postgres && !n.frozen && n.w.now >= n.busy
}

// leased reports whether the node considers its own lease valid.
func (n *simNode) leased() bool {
	return n.companion && n.power && n.leaseEpoch != 0 && n.leaseEpoch == n.promised && n.clock() < n.leaseUntil
}

// start starts the companion, which then applies the whole log again.
func (n *simNode) start() {
	n.companion = true
	n.run = uint64(n.w.rng.Int64())
	n.seq, n.term, n.number, n.assignment = 0, 0, 0, Assignment{}
	n.leaseUntil, n.leaseEpoch, n.gate, n.confirmed = 0, 0, GateState{}, map[string]wal.LSN{}
	n.promoting, n.acked, n.relayed, n.missing, n.served = false, 0, false, "", false
	n.engine, n.buffer = New(n.name), place{}
	for _, s := range n.w.states {
		n.w.stepFollower(n, Applied{State: s})
	}
	n.w.stepFollower(n, Tick{})
	n.reportLoop(n.run)
}

// reportLoop sends reports as long as the run lasts.
func (n *simNode) reportLoop(run uint64) {
	if n.run != run || !n.companion {
		return
	}
	n.report()
	every := 500 * time.Millisecond
	if n.isAssignedPrimary() || n.promoting {
		every = n.w.state().Settings.Lease / 5
	}
	n.w.after(every, func() { n.w.on(n, func() { n.reportLoop(run) }) })
}

// isAssignedPrimary reports whether the node's assignment makes it the primary.
func (n *simNode) isAssignedPrimary() bool {
	return n.assignment.Primary.Name == n.name && n.assignment.Epoch == n.promised
}

// report sends a report to the leader, or sometimes to a wrong node.
func (n *simNode) report() {
	if !n.alive() {
		return
	}
	n.seq++
	r := Report{
		Node: n.name, Run: n.run, Seq: n.seq, Epoch: n.promised, Term: n.term, Number: n.number,
		SystemID: 7, Primary: n.serves() && !n.standby, LSN: n.at.lsn, ReplayLSN: n.at.lsn, Timeline: n.at.branch.number,
		Gate: n.gate, Confirmed: map[string]wal.LSN{}, GivesBack: n.returnedLease == n.promised && n.promised > 0,
		Shutdown: n.shutdown,
	}
	if !n.w.witness(n.name) && n.w.flaw != flawTrustsNames {
		r.Reign, r.Began, r.Lacks = n.walEpoch, n.at.branch.switchPoint(), n.missing
		r.Mark = Mark{Position: n.at.position(), Sum: n.at.branch.sum}
		r.Primary = !n.standby
	}
	if n.w.relays && r.Primary {
		r.CommitLSN = min(n.commitLSN, n.at.lsn)
	}
	switch {
	case n.w.witness(n.name):
		r.Postgres = ServerNone
	case n.serves():
		r.Postgres = ServerUp
	case n.postgres:
		r.Postgres = ServerStarting
	default:
		r.Postgres = ServerDown
	}
	r.WantsLease = r.Primary && n.serves() && n.isAssignedPrimary() && !r.GivesBack
	r.Streaming = n.serves() && n.standby && n.w.now-n.streamed < 200*time.Millisecond
	maps.Copy(r.Confirmed, n.confirmed)
	sent := n.clock()
	to := n.w.leader
	if to == nil || n.w.rng.IntN(20) == 0 {
		to = n.w.nodes[n.w.rng.IntN(len(n.w.nodes))]
	}
	n.w.send(n, to, func() { n.w.hear(to, r, sent) })
}

// assign handles an assignment that answers a report. sent is the time at which the node sent the
// report.
func (n *simNode) assign(a Assignment, sent time.Duration) {
	older := a.Term < n.term || (a.Term == n.term && a.Number < n.number)
	if (older && n.w.flaw != flawOldAssignments) || a.Epoch < n.promised {
		return
	}
	changed := n.assignment.Epoch != a.Epoch || n.assignment.Phase != a.Phase || !n.assignment.Gate.Equal(a.Gate) || n.term != a.Term
	n.term, n.number = max(n.term, a.Term), a.Number
	if n.term != a.Term {
		n.number = 0
	}
	n.promise(a.Epoch)
	n.assignment = a
	changed = n.check(a.Marks) || changed
	if n.isAssignedPrimary() {
		if !n.gate.Set.Equal(a.Gate) || n.gate.Changed == 0 {
			n.gate = GateState{Set: a.Gate, Changed: n.at.lsn}
		}
		if a.Lease > 0 && a.Run == n.run && n.proven() {
			n.leaseUntil, n.leaseEpoch, n.served = max(n.leaseUntil, sent+a.Lease), a.Epoch, true
		}
	}
	n.followAssignment()
	if changed {
		n.report()
	}
}

// check notes whether the node's WAL contains the marks, and reports whether that has changed. A
// primary that lacks one is stopped.
func (n *simNode) check(marks []Mark) bool {
	before := n.missing
	n.missing = ""
	for _, m := range marks {
		if !n.at.holds(place{n.w.branches[m.Sum-1], m.Position.LSN}) {
			n.missing = "it lacks WAL of " + m.Node
			n.leaseUntil, n.postgres = 0, n.postgres && n.standby
		}
	}
	return n.missing != before
}

// proven reports whether the node may act as the primary.
func (n *simNode) proven() bool { return n.missing == "" && (n.served || !n.assignment.Listening) }

// promise stores a newer epoch, and drops the lease and the gate of the older one.
func (n *simNode) promise(e Epoch) {
	if e > n.promised {
		n.promised = e
		n.leaseUntil, n.leaseEpoch, n.gate, n.confirmed = 0, 0, GateState{}, map[string]wal.LSN{}
	}
}

// followAssignment starts, stops or rejoins PostgreSQL as assigned.
func (n *simNode) followAssignment() {
	isCurrent := n.assignment.Term != 0 && n.assignment.Epoch == n.promised
	if n.w.witness(n.name) || !isCurrent || n.promoting || n.drained == n.run {
		return
	}
	switch {
	case n.assignment.Primary.Name == "": // there is no primary to follow
		if !n.postgres && n.standby && !n.empty() {
			n.startPostgres(200 * time.Millisecond)
		}
	case n.isAssignedPrimary():
		if n.assignment.Phase == PhaseReady && !n.postgres && !n.standby && n.returnedLease != n.promised && n.proven() {
			n.startPostgres(time.Duration(n.w.rng.IntN(400)) * time.Millisecond)
		}
	case n.assignment.Phase == PhaseReady:
		if !n.standby || !n.postgres {
			n.rejoin()
		}
	case !n.standby && n.postgres: // another node takes over
		n.postgres = false
	}
}

func (n *simNode) startPostgres(after time.Duration) { n.postgres, n.busy = !n.broken, n.w.now+after }

// rejoin makes the node a standby.
func (n *simNode) rejoin() {
	if p := n.w.node(n.assignment.Primary.Name); n.empty() {
		if !p.serves() || p.standby {
			return
		}
		n.at, n.walEpoch = p.at, n.promised
	}
	n.standby = true
	n.startPostgres(200 * time.Millisecond)
}

// seal promises e and returns the node's position.
func (n *simNode) seal(e Epoch) SealAnswer {
	a := SealAnswer{Epoch: e, Node: n.name}
	if e < n.promised {
		a.Err = fmt.Sprintf("has promised epoch %d", n.promised)
		return a
	}
	n.promise(e)
	a.Sealed = Sealed{Position: n.at.position(), Reign: n.walEpoch, Relayed: n.relayed || n.w.flaw == flawStranded}
	a.Sealed.Began = n.at.branch.switchPoint()
	if n.serves() || n.w.flaw == flawTrustsNames {
		a.Sealed.ReplayLSN = n.at.lsn
	}
	if n.w.flaw == flawNoReign {
		a.Sealed.Reign = 0
	}
	if n.buffered() {
		a.Sealed.Buffered = n.buffer.position()
	}
	if n.empty() {
		a.Sealed.Err = "has no data"
	}
	if n.standby && !n.serves() && n.w.rng.IntN(2) == 0 {
		a.Sealed.Err = "is down"
	}
	return a
}

// promote makes the node the primary and calls done with the result.
func (n *simNode) promote(p Promote, done func(Promoted)) {
	fail := func(why string) { done(Promoted{Epoch: p.Epoch, Err: why}) }
	switch {
	case p.Epoch < n.promised:
		fail("promised a newer epoch")
		return
	case n.promoting, n.drained == n.run:
		return // the first call reports the result
	case n.w.chaos && n.w.rng.IntN(8) == 0:
		fail("random failure")
		return
	}
	n.promise(p.Epoch)
	if n.check(p.Marks); n.missing != "" && p.Until.LSN == 0 {
		done(Promoted{Epoch: p.Epoch, Err: n.missing, Lacks: true})
		return
	}
	n.missing = ""
	if !n.standby && n.assignment.Epoch == p.Epoch && n.isAssignedPrimary() && n.postgres && n.w.now >= n.busy {
		n.walEpoch = p.Epoch
		done(Promoted{Epoch: p.Epoch, Timeline: n.at.branch.number, SwitchLSN: n.at.branch.switchPoint()})
		return
	}
	n.promoting = true
	if !n.postgres {
		n.standby = n.standby || (p.Ruler != n.name && n.at.branch.number <= p.Timeline)
		n.startPostgres(100 * time.Millisecond)
	}
	n.finishAfter(time.Duration(20+n.w.rng.IntN(300))*time.Millisecond, p, n.w.now+fetchLimit, done)
}

// fetchLimit is how long a promotion waits for a member that sends the missing WAL.
const fetchLimit = 2 * time.Second

// finishAfter finishes the promotion after d. If the node still lacks WAL then, it waits for the
// WAL, but at most until the time limit.
func (n *simNode) finishAfter(d time.Duration, p Promote, by time.Duration, done func(Promoted)) {
	run := n.run
	n.w.after(d, func() {
		n.w.on(n, func() {
			switch {
			case n.run != run || !n.promoting:
			case p.Epoch == n.promised && n.postgres && n.lacks(p) && !n.fetch(p) && n.w.now < by:
				n.finishAfter(100*time.Millisecond, p, by, done)
			default:
				n.promoting = false
				n.finish(p, done)
			}
		})
	})
}

// lacks reports whether the node must fetch WAL before it is promoted.
func (n *simNode) lacks(p Promote) bool { return n.at.position().Compare(p.Until) < 0 }

// finish begins a timeline.
func (n *simNode) finish(p Promote, done func(Promoted)) {
	fail := func(why string) { done(Promoted{Epoch: p.Epoch, Err: why}) }
	switch {
	case p.Epoch != n.promised:
		fail("promised a newer epoch meanwhile")
		return
	case !n.postgres:
		n.w.counts["did not start"]++
		fail("PostgreSQL is down")
		return
	case n.lacks(p):
		fail("cannot fetch what is missing")
		return
	}
	if n.standby {
		n.at = place{n.w.newBranch(max(n.at.branch.number, p.Timeline)+1, n.at.branch, n.at.lsn), n.at.lsn + 8}
		n.standby, n.served = false, true
	}
	n.busy, n.walEpoch = n.w.now, p.Epoch
	done(Promoted{Epoch: p.Epoch, Timeline: n.at.branch.number, SwitchLSN: n.at.branch.switchPoint()})
	n.report()
}

func (n *simNode) fetch(p Promote) bool {
	if n.stuck {
		return false
	}
	if n.takeBuffered(p) {
		return true
	}
	for _, m := range p.Fetch {
		o := n.w.node(m.Name)
		if at := o.at.position(); at.Timeline != p.Until.Timeline || at.LSN < p.Until.LSN {
			continue
		}
		sends := o.relayed || (o.serves() && o.standby)
		isSource := o != n && o.alive() && sends
		if isSource && n.w.linked(n, o) && n.w.linked(o, n) && o.at.holds(n.at) {
			n.at, n.walEpoch, n.relayed = o.at, o.walEpoch, true
			return true
		}
	}
	return false
}

// stop shuts the primary down for a switchover.
func (n *simNode) stop(e Epoch, done func(Stopped)) {
	if e < n.promised {
		done(Stopped{Epoch: e, Err: "promised a newer epoch"})
		return
	}
	n.promise(e)
	if n.standby || (n.w.chaos && n.w.rng.IntN(6) == 0) {
		done(Stopped{Epoch: e, Err: "cannot be stopped"})
		return
	}
	run := n.run
	n.w.after(time.Duration(20+n.w.rng.IntN(200))*time.Millisecond, func() {
		n.w.on(n, func() {
			if n.run == run && n.promised == e && !n.isAssignedPrimary() {
				n.postgres, n.halted = false, e
				done(Stopped{Epoch: e, Position: n.at.position()})
			}
		})
	})
}

// crash ends PostgreSQL while the companion runs on. The companion gives the lease back or restarts
// PostgreSQL.
func (n *simNode) crash() {
	n.postgres, n.promoting = false, false
	if !n.alive() {
		return
	}
	switch {
	case !n.isAssignedPrimary() || n.standby:
		n.startPostgres(time.Duration(200+n.w.rng.IntN(800)) * time.Millisecond)
	case n.w.rng.IntN(2) == 0:
		n.returnedLease, n.leaseUntil = n.promised, 0
		n.takeLeaseAgain()
	default:
		n.startPostgres(time.Duration(50+n.w.rng.IntN(500)) * time.Millisecond)
	}
	n.report()
}

// takeLeaseAgain is for a companion that gave its lease back. If no other node was elected, the
// companion requests a lease again.
func (n *simNode) takeLeaseAgain() {
	run, epoch := n.run, n.promised
	n.w.after(time.Duration(100+n.w.rng.IntN(1500))*time.Millisecond, func() {
		n.w.on(n, func() {
			if n.run == run && n.promised == epoch && n.isAssignedPrimary() && n.assignment.Phase == PhaseReady {
				n.returnedLease = 0
				n.startPostgres(0)
				n.report()
			}
		})
	})
}

// advance does the regular work of a few milliseconds: writes, replication and confirmations.
func (n *simNode) advance() {
	writes := n.serves() && !n.standby && n.drained != n.run
	if writes && !n.w.witness(n.name) && n.w.rng.IntN(3) > 0 {
		if n.at.lsn < n.at.branch.ended { // the disk was put back
			n.at.branch = n.w.newBranch(n.at.branch.number, n.at.branch, n.at.lsn)
		}
		n.at.lsn += wal.LSN(8 * (1 + n.w.rng.IntN(4)))
		n.at.branch.ended = n.at.lsn
	}
	if n.w.relays {
		n.advanceRelay()
	}
	if n.alive() && n.serves() && !n.standby && n.isAssignedPrimary() {
		n.relayed = true
		n.confirm()
	}
	if n.slow > 0 && n.w.chaos && n.w.rng.IntN(n.slow) > 0 {
		return
	}
	runsAsStandby := n.alive() && n.serves() && n.standby && !n.stuck
	if runsAsStandby && n.assignment.Epoch == n.promised && n.assignment.Primary.Name != "" && !n.isAssignedPrimary() {
		n.pull()
	}
}

// pull streams missing WAL from the primary.
func (n *simNode) pull() {
	p := n.w.node(n.assignment.Primary.Name)
	if !p.alive() || !p.serves() || p.standby || p.promised != n.promised || !n.w.linked(p, n) {
		return
	}
	if !p.at.holds(n.at) {
		if n.assignment.Phase == PhaseReady && n.w.rng.IntN(10) == 0 { // pg_rewind, only from a ready primary
			n.at = n.at.fork(p.at)
			if n.at.branch == p.at.branch { // it copies the WAL of this timeline too
				n.at = p.at
			}
			n.startPostgres(500 * time.Millisecond)
		}
		return
	}
	at, epoch := p.at, p.promised
	n.w.send(p, n, func() {
		inOtherEpoch := n.promised != epoch || n.assignment.Epoch != epoch
		if inOtherEpoch || !n.serves() || !n.standby || n.promoting || !at.holds(n.at) {
			return
		}
		n.at, n.streamed, n.walEpoch, n.relayed = at, n.w.now, epoch, true
		n.w.send(n, p, func() {
			if p.promised == epoch && !p.standby && p.at.holds(at) {
				p.confirmed[n.name] = max(p.confirmed[n.name], at.lsn)
			}
		})
	})
}

// confirm acknowledges commits by the gate while the lease is valid.
func (n *simNode) confirm() {
	at := n.at.lsn
	if g := n.gate.Set; g.K > 0 {
		at = n.flushedBy(g)
	}
	n.gate.Settled = n.gate.Set.K == 0 || (at >= n.gate.Changed && at > 0)
	if n.w.relays {
		at = min(at, n.commitLSN)
	}
	if (n.leased() || n.w.flaw == flawNoLease) && n.gate.Changed > 0 && at > n.acked {
		n.acked = at
		n.w.acknowledge(n, place{n.at.branch, at})
	}
}

// flushedBy returns the position that K members of g have flushed.
func (n *simNode) flushedBy(g SyncSet) wal.LSN {
	var best wal.LSN
	for _, m := range g.Members {
		at, others := n.confirmed[m], 0
		for _, o := range g.Members {
			if n.confirmed[o] >= at {
				others++
			}
		}
		if others >= g.K {
			best = max(best, at)
		}
	}
	return best
}
