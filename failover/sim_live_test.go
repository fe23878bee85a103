package failover

import (
	"slices"
	"strings"
	"time"
)

// livenessLimit is how long a sufficient part of the cluster may take until one node takes writes.
const livenessLimit = 5 * time.Second

// checkLiveness takes some nodes away and heals the others, which are a majority and have every
// acknowledged commit. One of them must take writes within livenessLimit.
func (w *world) checkLiveness() {
	w.chaos, w.faultyNetwork = false, false
	rest := w.sufficientNodes()
	w.logf("only %s remain", strings.Join(rest, " "))
	clear(w.cut)
	for _, n := range w.nodes {
		n.gone = !slices.Contains(rest, n.name)
		if n.gone {
			n.power = w.rng.IntN(2) == 0
			w.kill(n, true)
			continue
		}
		w.thaw(n)
		w.revive(n)
	}
	w.allowAll()
	began, acked := w.now, w.counts["acknowledged"]
	for w.counts["acknowledged"] == acked && w.failed == nil && w.now-began < livenessLimit {
		w.run(100 * time.Millisecond)
	}
	if w.counts["acknowledged"] == acked && w.suffice(rest) { // the sync set may have changed meanwhile
		if w.leader != nil {
			w.logf("sync set %v, answers %+v", w.state().SyncSet, w.leader.engine.allAnswers())
		}
		w.fail("%s are a majority and have every acknowledged commit, but take no writes within %v", strings.Join(rest, " "), livenessLimit)
	}
	for _, n := range w.nodes {
		n.gone = false
	}
}

// sufficientNodes returns random nodes that are enough for an election and for commits, and no more
// than needed.
func (w *world) sufficientNodes() []string {
	var some []string
	for _, i := range w.rng.Perm(len(w.nodes)) {
		some = append(some, w.nodes[i].name)
		if w.suffice(some) {
			break
		}
	}
	return some
}

// suffice reports whether the nodes are enough for an election and for commits. They must be a
// majority, and have every acknowledged commit and WAL of the last ready timeline. One node becomes
// the primary, and the others must include as many standbys as a commit waits for.
func (w *world) suffice(names []string) bool {
	s := w.state()
	servers, synced, complete, current := 0, 0, false, false
	for _, name := range names {
		if w.witness(name) {
			continue
		}
		servers++
		n := w.node(name)
		complete = complete || name == s.Ruler()
		if s.Astray(n.walEpoch, n.at.position()) {
			continue
		}
		current = current || n.at.branch.number >= s.Timeline
		if s.SyncSet.Has(name) {
			synced++
		}
	}
	need := 1
	if s.Settings.Mode == Semisync || s.SyncSet.K > 0 {
		need += max(s.Settings.MinReplicas, 1)
	}
	haveCommits := current && (synced >= s.SyncSet.Need() || complete)
	return 2*len(names) > len(w.nodes) && servers >= need && (haveCommits || w.allButLastPrimary(names))
}

// allButLastPrimary reports whether the nodes are all servers except the last ready primary, in
// semisync, and whether one of them has the WAL with which that primary began.
func (w *world) allButLastPrimary(names []string) bool {
	s := w.state()
	begun := false
	for _, n := range w.nodes {
		if w.witness(n.name) || n.name == s.Ruler() {
			continue
		}
		if !slices.Contains(names, n.name) {
			return false
		}
		begun = begun || (n.at.branch.number == s.parentTimeline() && n.at.lsn >= s.SwitchLSN && !s.Astray(n.walEpoch, n.at.position()))
	}
	return begun && s.Settings.Mode == Semisync && s.SyncSet.Need() > 0
}
