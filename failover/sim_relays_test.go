package failover

import (
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

// TestSimOfRelays loses the primaries of asynchronous clusters while WAL is only in the relays of standbys. Servers
// cannot start, promotions fail, and companions restart. No operator gives an order, so max_failover_lag must hold.
func TestSimOfRelays(t *testing.T) {
	first, clusters := uint64(1), tier.Size[uint64](40, 1000)
	if *seed != 0 {
		first, clusters = *seed, 1
	}
	counts := map[string]int{}
	for seed := first; seed < first+clusters; seed++ {
		w := simulateRelays(seed, flawNone)
		if w.failed != nil {
			t.Fatalf("seed %d: %v\n%s", seed, w.failed, strings.Join(w.trace[max(0, len(w.trace)-80):], "\n"))
		}
		for what, n := range w.counts {
			counts[what] += n
		}
	}
	t.Logf("%d clusters: %v", clusters, counts)
	for _, what := range []string{"taken from a relay", "did not start", "relay emptied", "replaced with a loss", "open transaction given up"} {
		if counts[what] == 0 && clusters > 1 {
			t.Errorf("no cluster ever came to %q: %v", what, counts)
		}
	}
}

// TestSimOfRelaysFindsFlaws checks that the simulation notices each way past the limit.
func TestSimOfRelaysFindsFlaws(t *testing.T) {
	for _, f := range []flaw{flawElectedIsLast, flawNoFetch, flawEarlyCommit} {
		t.Run(string(f), func(t *testing.T) {
			for seed := range uint64(1000) {
				if w := simulateRelays(seed, f); w.failed != nil && strings.Contains(w.failed.Error(), "beyond the limit") {
					t.Logf("seed %d: %v", seed, w.failed)
					return
				}
			}
			t.Error("no simulation has lost commits beyond the limit")
		})
	}
}

// A relayNode is what only the simulation of relays knows about a node.
type relayNode struct {
	buffer    place   // end of the WAL in the relay's memory; zero after a start of the companion
	commitLSN wal.LSN // end of the primary's last commit
	bulk      bool    // the primary writes WAL without commits
	broken    bool    // PostgreSQL cannot start
	stuck     bool    // the standby flushes nothing
}

func simulateRelays(seed uint64, f flaw) *world {
	w := newWorld(seed, f, "n1 n2 w1", "n1 n2 n3", "n1 n2 n3", "n1 n2 n3 n4 n5")
	w.stops, w.relays = &stops{}, true
	settings := w.state().Settings
	settings.Mode, settings.MaxLag = Async, uint64(500+w.rng.IntN(3000)) // a primary writes about 700 bytes a second
	w.command(Command{Settings: &settings})
	w.allowAll()
	for range 2 {
		w.run(3 * time.Second)
		w.loseWithRelays(w.node(w.state().Primary))
		w.awaitHealth()
	}
	return w
}

// loseWithRelays lets the standbys fall behind their relays, and switches the primary off. Then it ends the faults in
// random order.
func (w *world) loseWithRelays(primary *simNode) {
	primary.bulk = w.rng.IntN(4) == 0
	w.run(200 * time.Millisecond)
	var repairs []func()
	for _, n := range w.nodes {
		if n != primary {
			repairs = append(repairs, w.holdBack(n), func() { w.restartCompanion(n) })
		}
	}
	w.run(w.upTo(10000))
	primary.bulk = primary.bulk || w.rng.IntN(2) == 0
	w.run(w.upTo(8000))
	w.logf("%s loses power at %s, with commits up to %s", primary.name, primary.at.position(), primary.commitLSN)
	w.powerOff(primary)
	primary.bulk = false
	for _, i := range w.rng.Perm(len(repairs)) {
		w.run(w.upTo([]int{300, 3000, 6000}[w.rng.IntN(3)]))
		repairs[i]()
	}
	w.run(w.upTo(8000))
	w.heal()
}

// holdBack keeps a standby from flushing WAL, in most cases.
func (w *world) holdBack(n *simNode) (repair func()) {
	switch how := w.rng.IntN(5); {
	case w.witness(n.name), how == 0:
		return func() {}
	case how <= 2:
		w.logf("PostgreSQL of %s is down and cannot start", n.name)
		n.broken, n.postgres = true, false
	default:
		w.logf("%s flushes nothing", n.name)
		n.stuck = true
	}
	return func() {
		w.logf("%s is repaired", n.name)
		n.broken, n.stuck = false, false
	}
}

func (w *world) restartCompanion(n *simNode) {
	w.logf("the companion of %s restarts", n.name)
	if n.buffered() {
		w.counts["relay emptied"]++
	}
	w.kill(n, false)
	w.after(w.upTo(300), func() { w.revive(n) })
}

// buffered reports whether the relay has WAL that continues that of the standby.
func (n *simNode) buffered() bool {
	return n.standby && n.buffer.branch == n.at.branch && n.buffer.lsn > n.at.lsn
}

// advanceRelay lets the primary commit, the relay of a standby receive WAL, and the standby flush it.
func (n *simNode) advanceRelay() {
	if n.serves() && !n.standby && !n.bulk {
		n.commitLSN = n.at.lsn
	}
	if !n.alive() || !n.standby || n.w.witness(n.name) {
		return
	}
	if n.assignment.Epoch == n.promised && n.assignment.Phase == PhaseReady && !n.isAssignedPrimary() {
		p := n.w.node(n.assignment.Primary.Name)
		if p.alive() && p.serves() && p.promised == n.promised && p.at.holds(n.at) {
			n.buffer = p.at
		}
	}
	if n.buffered() && n.serves() && !n.stuck && n.assignment.Phase != PhaseReady { // otherwise pull does it
		n.at = n.buffer
	}
}

// takeBuffered gets the WAL for a promotion from the node's own relay, or from that of a member in the order.
func (n *simNode) takeBuffered(p Promote) bool {
	sources := []*simNode{n}
	for _, m := range p.Fetch {
		sources = append(sources, n.w.node(m.Name))
	}
	for _, o := range sources {
		if o.alive() && o.buffered() && o.buffer.holds(n.at) && o.buffer.lsn >= p.Until.LSN {
			n.w.counts["taken from a relay"]++
			n.at, n.buffer = o.buffer, o.buffer
			return true
		}
	}
	return false
}

// withFlawOfRelays returns the input as an engine with the world's flaw would take it.
func (w *world) withFlawOfRelays(in Input) Input {
	switch in := in.(type) {
	case Heard:
		if w.flaw == flawEarlyCommit {
			in.Report.CommitLSN = 1
		}
		return in
	case Applied:
		if w.flaw == flawElectedIsLast && in.State.Phase == PhaseFenced && !in.State.wasReady() {
			s := in.State.clone()
			s.History[len(s.History)-2].Forced = true
			return Applied{State: s}
		}
	}
	return in
}
