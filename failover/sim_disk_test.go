package failover

import (
	"slices"
	"time"
)

// breakDisk causes one fault that changes a node's data behind the back of its companion. The
// cluster must be healthy. All machines come back, so every acknowledged commit stays on a node that
// the leader can reach, and must survive.
func (w *world) breakDisk() {
	s := w.state()
	primary := w.node(s.Primary)
	standbys := slices.DeleteFunc(slices.Clone(w.nodes), func(n *simNode) bool { return n == primary || w.witness(n.name) })
	standby := standbys[w.rng.IntN(len(standbys))]
	victim := []*simNode{primary, primary, standby}[w.rng.IntN(3)]
	snapshot := victim.disk
	w.run(w.upTo(1500) + 600*time.Millisecond)
	if w.state().Epoch != s.Epoch {
		return
	}
	switch w.rng.IntN(3) {
	case 0:
		w.counts["reverted"]++
		w.replaceDisk(victim, "is put back to a snapshot", snapshot)
	case 1:
		w.counts["emptied"]++
		w.replaceDisk(victim, "gets an empty disk", disk{at: place{branch: w.newBranch(0, nil, 0)}, standby: true})
	default:
		w.counts["foreign"]++
		from := standby.at
		from.lsn = max(from.branch.begin, min(from.lsn, snapshot.at.lsn))
		standby.at = place{w.newBranch(from.branch.number+1, from.branch, from.lsn), from.lsn + 16}
		w.logf("%s follows a restored backup to %s", standby.name, standby.at.position())
		w.run(w.upTo(300))
		w.powerCycle(primary, w.upTo(4000))
	}
	w.run(5 * time.Second)
	w.heal()
}

// upTo returns a random time of less than ms milliseconds.
func (w *world) upTo(ms int) time.Duration { return time.Duration(w.rng.IntN(ms)) * time.Millisecond }

// replaceDisk gives n other data while its machine is off. The other machines may be off too, or the
// cluster may be paused. If n is a standby, the primary may fail next.
func (w *world) replaceDisk(n *simNode, what string, with disk) {
	primary := w.node(w.state().Primary)
	switch how := w.rng.IntN(3); {
	case n != primary:
		if w.leader != n && w.leader != primary && len(w.nodes) > 3 { // only a leader that stays knows what n had
			defer w.powerCycle(primary, w.upTo(4000))
		}
	case how == 0:
		for _, o := range w.nodes {
			w.powerCycle(o, 100*time.Millisecond+w.upTo(100))
		}
	case how == 1:
		on := true
		next, _ := w.state().Apply(Command{Pause: &on}) // never refused
		w.committed(Command{Pause: &on}, next)
	}
	w.powerCycle(n, 100*time.Millisecond+w.upTo(100))
	w.logf("%s %s", n.name, what)
	n.disk = with
}

// powerCycle switches a machine off, and on again after some time.
func (w *world) powerCycle(n *simNode, off time.Duration) {
	w.logf("%s loses power", n.name)
	n.power = false
	w.kill(n, true)
	w.after(off, func() { w.revive(n) })
}
