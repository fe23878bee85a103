package failover

import (
	"container/heap"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/heliosdb/helios/wal"
)

// A world is a simulated cluster with faults. Nodes die, freeze and come back, and clocks drift.
// The network loses, delays, repeats and reorders messages. The log has one leader at a time, but
// an old leader may not know that it was replaced. Time is simulated, so an hour takes only as long
// as its events need.
type world struct {
	rng           *rand.Rand
	flaw          flaw
	now           time.Duration
	events        queue
	order         uint64
	nodes         []*simNode
	chaos         bool // faults happen
	faultyNetwork bool // messages are lost, late or repeated
	delayedOneIn  int  // one message in this many is late
	maxPause      int  // longest pause between two faults, in milliseconds
	cut           map[[2]string]bool

	states      []*State // every committed state, oldest first
	leader      *simNode // the true leader; nil while there is none
	term        uint64
	leaderSince time.Duration

	branches []*branch
	acked    []place // the last acknowledged place on each branch
	ready    Epoch   // the newest ready epoch
	stops    *stops  // nil unless machines are stopped and started
	relays   bool    // standbys get WAL through the memory of their relays, and not all WAL has commits
	trace    []string
	failed   error
	counts   map[string]int
}

type event struct {
	at    time.Duration
	order uint64
	f     func()
}

// A queue is a heap of events, earliest first.
type queue struct{ events []event }

func (q *queue) Len() int { return len(q.events) }
func (q *queue) Less(i, j int) bool {
	a, b := q.events[i], q.events[j]
	return a.at < b.at || (a.at == b.at && a.order < b.order)
}
func (q *queue) Swap(i, j int) { q.events[i], q.events[j] = q.events[j], q.events[i] }
func (q *queue) Push(x any)    { q.events = append(q.events, x.(event)) }
func (q *queue) Pop() any {
	last := q.events[len(q.events)-1]
	q.events = q.events[:len(q.events)-1]
	return last
}

// after schedules f.
func (w *world) after(d time.Duration, f func()) {
	w.order++
	heap.Push(&w.events, event{w.now + max(d, 0), w.order, f})
}

// on runs f at the companion of n. If the companion is frozen, f runs later; if it is down, f never
// runs.
func (w *world) on(n *simNode, f func()) {
	switch {
	case !n.power || !n.companion:
	case n.frozen:
		n.backlog = append(n.backlog, f)
	default:
		f()
	}
}

func (w *world) node(name string) *simNode {
	return w.nodes[slices.IndexFunc(w.nodes, func(n *simNode) bool { return n.name == name })]
}

func (w *world) state() *State { return w.states[len(w.states)-1] }

func (w *world) witness(name string) bool {
	m, _ := w.state().Member(name)
	return m.Witness
}

func (w *world) linked(from, to *simNode) bool {
	return from == to || !w.cut[[2]string{from.name, to.name}]
}

// send passes f from one node to another, like a message: possibly late, twice or not at all.
func (w *world) send(from, to *simNode, f func()) {
	if !w.linked(from, to) || (w.faultyNetwork && w.rng.IntN(40) == 0) {
		return
	}
	times := 1
	if w.faultyNetwork && w.rng.IntN(50) == 0 {
		times = 2
	}
	for range times {
		d := time.Duration(200+w.rng.IntN(3000)) * time.Microsecond
		if w.faultyNetwork && w.rng.IntN(w.delayedOneIn) == 0 {
			d = time.Duration(w.rng.IntN(3000)) * time.Millisecond
		}
		w.after(d, func() {
			if w.linked(from, to) {
				w.on(to, f)
			}
		})
	}
}

// call sends a request and its answer. The parameter lost contains an answer that reports a
// failure. The caller may get this answer if one of the two messages does not arrive.
func (w *world) call(from, to *simNode, request func(answer func(Input)), lost Input) {
	run, answered := from.run, false
	w.send(from, to, func() {
		request(func(in Input) {
			late := time.Duration(0)
			if w.faultyNetwork && w.rng.IntN(1+w.delayedOneIn/4) == 0 {
				late = time.Duration(w.rng.IntN(4000)) * time.Millisecond
			}
			w.after(late, func() {
				w.send(to, from, func() {
					if from.run == run {
						answered = true
						w.step(from, in)
					}
				})
			})
		})
	})
	if lost != nil && w.rng.IntN(2) == 0 {
		w.after(150*time.Millisecond, func() {
			w.on(from, func() {
				if reached := to.alive() && w.linked(from, to) && w.linked(to, from); !reached && !answered && from.run == run {
					w.step(from, lost)
				}
			})
		})
	}
}

// quorum reports whether n can reach a majority of the voters.
func (w *world) quorum(n *simNode) bool {
	reached := 0
	for _, o := range w.nodes {
		if o.alive() && w.linked(n, o) && w.linked(o, n) {
			reached++
		}
	}
	return n.alive() && 2*reached > len(w.nodes)
}

// manageLeader ends a leadership that has lost its majority and begins a new one. The old leader
// learns of it later.
func (w *world) manageLeader() {
	defer w.after(time.Duration(50+w.rng.IntN(100))*time.Millisecond, w.manageLeader)
	if old := w.leader; old != nil && !w.quorum(old) {
		w.leader = nil
		w.leaderSince = w.now
		w.depose(old, time.Duration(w.rng.IntN(1500))*time.Millisecond)
	}
	if w.leader == nil && w.now-w.leaderSince > time.Duration(200+w.rng.IntN(500))*time.Millisecond {
		able := slices.DeleteFunc(slices.Clone(w.nodes), func(n *simNode) bool { return !w.quorum(n) })
		if len(able) > 0 {
			w.lead(able[w.rng.IntN(len(able))])
		}
	}
}

func (w *world) depose(old *simNode, after time.Duration) {
	run, term := old.run, w.term
	w.after(after, func() {
		w.on(old, func() {
			if old.run == run && old.engine.term == term {
				w.step(old, Follows{})
			}
		})
	})
}

func (w *world) lead(n *simNode) {
	w.term++
	w.leader, w.leaderSince = n, w.now
	w.logf("%s leads term %d", n.name, w.term)
	if w.flaw == flawNoPosition {
		w.state().Watermark.Written = wal.Position{}
	}
	w.step(n, Leads{Term: w.term, State: w.state()})
	if w.flaw == flawNoWait {
		n.engine.lease.until = time.Time{}
	}
}

// commit commits a command that the engine of n proposed, if n is the true leader.
func (w *world) commit(n *simNode, c Command) {
	run := n.run
	w.after(time.Duration(1+w.rng.IntN(8))*time.Millisecond, func() {
		err := fmt.Errorf("not the leader")
		var next *State
		if w.leader == n && w.quorum(n) && n.run == run {
			next, err = w.apply(c)
		}
		if err != nil {
			w.on(n, func() {
				if n.run == run {
					w.step(n, Refused{Command: c, Err: err.Error()})
				}
			})
			return
		}
		w.committed(c, next)
	})
}

func (w *world) apply(c Command) (*State, error) {
	s := w.state()
	if w.flaw == flawOnlyLast && c.Elect != nil && slices.ContainsFunc(c.Elect.Sealed, func(a Sealed) bool { return a.Absent }) {
		return nil, fmt.Errorf("too few standbys were sealed")
	}
	if w.flaw == flawNoQuorum && c.Elect != nil && !s.last().Forced {
		blind := *s
		blind.SyncSet = SyncSet{}
		next, err := blind.Apply(c)
		if err == nil {
			next.SyncSet = s.SyncSet
		}
		return next, err
	}
	return s.Apply(c)
}

// committed publishes the new state to all nodes.
func (w *world) committed(c Command, next *State) {
	before := w.state()
	if c.Watermark == nil || c.Watermark.Shutdown != before.Watermark.Shutdown {
		w.logf("log: %s", describe(c))
	}
	if err := next.Check(); err != nil {
		w.fail("%v", err)
	}
	w.states = append(w.states, next)
	w.checkLog(before, c, next)
	w.harmAfterCommit(c)
	for _, n := range w.nodes {
		run := n.run
		w.after(time.Duration(w.rng.IntN(3000))*time.Microsecond, func() {
			w.on(n, func() {
				if n.run != run {
					return
				}
				if n.engine.term == 0 {
					w.stepFollower(n, Applied{State: next})
				} else if n.engine.state != w.state() {
					w.step(n, Applied{State: w.state()})
				}
			})
		})
	}
}

// hear passes a report to the engine of the node that received it, if that node is the true leader.
// It checks the leadership after the report has arrived.
func (w *world) hear(to *simNode, r Report, sent time.Duration) {
	if w.leader != to || !w.quorum(to) {
		return
	}
	run := to.run
	w.after(time.Duration(500+w.rng.IntN(4000))*time.Microsecond, func() {
		w.on(to, func() {
			if to.run != run {
				return
			}
			if w.flaw == flawNotSettled && r.Gate.Set.Equal(to.engine.gate) {
				r.Gate.Settled = true
				r.Term, r.Number = to.engine.term, to.engine.assignmentNumber
			}
			if w.flaw == flawNoShutdown {
				r.Shutdown = ""
			}
			before := to.engine.lease
			w.stepSent(to, Heard{Report: r}, sent)
			if w.flaw == flawNoDriftRoom && to.engine.lease != before && to.engine.lease.until.After(to.wall()) {
				to.engine.lease.until = to.wall().Add(w.state().Settings.Lease * 9 / 10)
			}
		})
	})
}

// stepFollower checks that the engine of a follower returns no actions.
func (w *world) stepFollower(n *simNode, in Input) {
	if got := n.engine.Step(n.wall(), in); len(got) > 0 {
		w.fail("%s is a follower, but answers %T with %v", n.name, in, got)
	}
}

func (w *world) step(n *simNode, in Input) { w.stepSent(n, in, 0) }

// stepSent runs one step of an engine and carries out its actions. If the input is a report, sent
// is the time at which the node sent the report.
func (w *world) stepSent(n *simNode, in Input, sent time.Duration) {
	if o, ok := in.(Observed); ok && w.flaw == flawDeadIfSilent {
		o.Companion, o.Postgres = DialledRefused, DialledRefused
		in = o
	}
	if a, ok := in.(SealAnswer); ok && w.flaw == flawTrustsNumbers {
		if s := w.state(); a.Sealed.Position.Timeline > s.Timeline && s.wasReady() { // disguised as the cluster's timeline
			a.Sealed.Position, a.Sealed.Began = wal.Position{Timeline: s.Timeline, LSN: 1 << 40}, 0
		}
		in = a
	}
	if l, ok := in.(Leads); ok && w.flaw == flawNoQuorum {
		in = Leads{Term: l.Term, State: withoutSyncSet(l.State)}
	}
	if a, ok := in.(Applied); ok && w.flaw == flawNoQuorum {
		in = Applied{State: withoutSyncSet(a.State)}
	}
	actions := n.engine.Step(n.wall(), w.withFlawOfRelays(in))
	for _, a := range actions {
		w.do(n, a, in, sent)
	}
	if w.flaw == flawDeadIfSilent && n.engine.term != 0 {
		for _, p := range n.engine.peers {
			p.connectionLost = p.connectionLost || n.wall().Sub(p.heardAt) > 600*time.Millisecond
		}
	}
	w.schedule(n)
}

// withoutSyncSet returns the state without its sync set during an election. An engine that gets
// this state ignores the rule R + K > N.
func withoutSyncSet(s *State) *State {
	if s.Phase != PhaseFenced {
		return s
	}
	b := *s
	b.SyncSet = SyncSet{}
	return &b
}

// schedule schedules the next tick of n's engine.
func (w *world) schedule(n *simNode) {
	next := n.engine.Next()
	n.timer++
	if next.IsZero() {
		return
	}
	timer, run := n.timer, n.run
	in := time.Duration(float64(next.Sub(n.wall())) / n.clockRate)
	w.after(in+time.Duration(1+w.rng.IntN(1000))*time.Microsecond, func() {
		w.on(n, func() {
			if n.timer == timer && n.run == run {
				w.checkDeadline(n, next)
				w.step(n, Tick{})
			}
		})
	})
}

// checkDeadline checks that an engine has nothing to do just before the tick that it has asked for.
func (w *world) checkDeadline(n *simNode, next time.Time) {
	if w.flaw != flawNone {
		return
	}
	if early := n.engine.Step(next.Add(-time.Nanosecond), Tick{}); len(early) > 0 {
		w.fail("%s has missed a deadline before its tick: %+v", n.name, early)
	}
}

// do carries out an action of an engine.
func (w *world) do(n *simNode, action Action, in Input, sent time.Duration) {
	switch a := action.(type) {
	case Propose:
		w.commit(n, a.Command)
	case Assign:
		to := w.node(a.Assignment.Node)
		if h, ok := in.(Heard); !ok || h.Report.Node != to.name || a.Assignment.Run == 0 {
			sent = 0
		}
		w.send(n, to, func() { to.assign(a.Assignment, sent) })
	case Probe:
		w.probe(n, a)
	case Seal:
		to := w.node(a.Node)
		w.call(n, to, func(answer func(Input)) { answer(to.seal(a.Epoch)) }, SealAnswer{Epoch: a.Epoch, Node: a.Node, Err: "no answer"})
	case Prepare:
		to := w.node(a.Node)
		w.call(n, to, func(answer func(Input)) { answer(Prepared{Node: a.Node, Epoch: a.Epoch}) }, Prepared{Node: a.Node, Epoch: a.Epoch, Err: "no answer"})
	case Stop:
		to := w.node(a.Node)
		w.call(n, to, func(answer func(Input)) { to.stop(a.Epoch, func(s Stopped) { answer(s) }) }, nil)
	case Promote:
		to := w.node(a.Node)
		if w.flaw == flawNoFetch {
			a.Until = w.state().Until
		}
		w.call(n, to, func(answer func(Input)) { to.promote(a, func(p Promoted) { answer(p) }) }, Promoted{Epoch: a.Epoch, Err: "no answer"})
	case Transfer:
		if to := w.node(a.To); w.leader == n && w.quorum(to) && w.linked(n, to) {
			w.depose(n, time.Duration(w.rng.IntN(20))*time.Millisecond)
			w.lead(to)
		}
	case Warn:
		w.logf("%s warns: %s", n.name, a.Text)
	}
}

// probe dials both ports of a simulated node.
func (w *world) probe(n *simNode, a Probe) {
	by, to, run := w.node(a.By), w.node(a.Node), n.run
	w.send(n, by, func() {
		o := Observed{Node: a.Node, By: a.By, Round: a.Round, Companion: DialledSilent, Postgres: DialledSilent}
		if to.power && w.linked(by, to) && w.linked(to, by) {
			o.Companion, o.Postgres = DialledRefused, DialledRefused
			if to.companion {
				o.Companion = DialledOpen
			}
			if to.postgres {
				o.Postgres = DialledOpen
			}
		}
		w.send(by, n, func() {
			if n.run == run {
				w.step(n, o)
			}
		})
	})
}

func (w *world) logf(format string, args ...any) {
	w.trace = append(w.trace, fmt.Sprintf("%9.3f ", w.now.Seconds())+fmt.Sprintf(format, args...))
}

func (w *world) fail(format string, args ...any) {
	if w.failed == nil {
		w.failed = fmt.Errorf(format, args...)
		w.logf("FAILED: %v", w.failed)
	}
}
