package failover

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

// TestSimOfMachineStops stops and starts the machines of asynchronous clusters in random order, with short and
// long gaps. No operator gives an order. Clusters with an even seed have only clean stops.
func TestSimOfMachineStops(t *testing.T) {
	first, clusters := uint64(1), tier.Size[uint64](40, 400)
	if *seed != 0 {
		first, clusters = *seed, 1
	}
	counts := map[string]int{}
	for seed := first; seed < first+clusters; seed++ {
		w := simulateStops(seed, flawNone)
		if w.failed != nil {
			t.Fatalf("seed %d: %v\n%s", seed, w.failed, strings.Join(w.trace[max(0, len(w.trace)-80):], "\n"))
		}
		for what, n := range w.counts {
			counts[what] += n
		}
	}
	t.Logf("%d clusters: %v", clusters, counts)
	for _, what := range []string{"again", "planned", "replaced after a clean stop", "replaced with a loss"} {
		if counts[what] == 0 && clusters > 1 {
			t.Errorf("no cluster ever came to %q: %v", what, counts)
		}
	}
}

// TestSimOfMachineStopsFindsFlaws checks that each half of the watermark is needed.
func TestSimOfMachineStopsFindsFlaws(t *testing.T) {
	for _, tt := range []struct {
		flaw flaw
		hint uint64 // a seed that has found the flaw; the search starts there
		want string
	}{
		{flawNoPosition, 249, "beyond the limit"},
		{flawNoShutdown, 22, "after a clean stop"},
	} {
		t.Run(string(tt.flaw), func(t *testing.T) {
			for seed := tt.hint; seed < tt.hint+1000; seed++ {
				if w := simulateStops(seed, tt.flaw); w.failed != nil && strings.Contains(w.failed.Error(), tt.want) {
					t.Logf("seed %d: %v", seed, w.failed)
					return
				}
			}
			t.Errorf("no simulation has lost commits %s", tt.want)
		})
	}
}

// stops is what a world knows about the stops of its machines.
type stops struct {
	allClean bool
	clean    string // the primary, if it has stopped cleanly beside a majority since it last acknowledged a commit
	acks     []ack
}

// An ack is the position that a primary had acknowledged at some time.
type ack struct {
	at    time.Duration
	place place
}

func simulateStops(seed uint64, f flaw) *world {
	w := newWorld(seed, f, "n1 n2 w1", "n1 n2 w1", "n1 n2 n3", "n1 n2 n3 n4 n5")
	w.stops = &stops{allClean: seed%2 == 0}
	settings := w.state().Settings
	settings.Mode, settings.MaxLag = Async, uint64(500+w.rng.IntN(3000)) // a primary writes about 700 bytes a second
	w.command(Command{Settings: &settings})
	w.run(3 * time.Second)
	gap := func() { w.run(w.upTo([]int{50, 1500, 10000, 20000}[w.rng.IntN(4)])) }
	for range 3 {
		some := max(1, len(w.nodes)-w.rng.IntN(2)*w.rng.IntN(len(w.nodes))) // mostly all
		for _, i := range w.rng.Perm(len(w.nodes))[:some] {
			w.stopMachine(w.nodes[i])
			gap()
		}
		for _, i := range w.rng.Perm(len(w.nodes)) {
			w.revive(w.nodes[i])
			gap()
		}
	}
	w.run(2*recordLimit + 2*time.Second)
	w.heal()
	w.awaitHealth()
	return w
}

// command commits a command of an operator, if it is valid.
func (w *world) command(c Command) {
	if next, err := w.state().Apply(c); err == nil {
		w.committed(c, next)
	}
}

func (w *world) stopMachine(n *simNode) {
	switch {
	case !n.power || n.halting == n.run:
	case w.stops.allClean || w.rng.IntN(3) == 0:
		w.shutDown(n)
	default:
		w.logf("%s loses power", n.name)
		w.powerOff(n)
	}
}

func (w *world) powerOff(n *simNode) {
	n.power, n.shutdown = false, ""
	w.kill(n, true)
}

// recordLimit is how long a companion waits until the log has its stop.
const recordLimit = 2 * time.Second

// shutDown stops a machine cleanly. A primary may first try a switchover.
func (w *world) shutDown(n *simNode) {
	w.logf("%s is shut down", n.name)
	n.halting = n.run
	handsOver := n.name == w.state().Primary && w.leader != nil && w.quorum(w.leader) && w.rng.IntN(2) == 0
	if handsOver {
		w.command(Command{Switchover: &Switchover{}})
	}
	n.await(time.Second, func() bool { return !handsOver || w.state().Switchover == nil }, func() {
		n.announce(ShutdownBegun, n.stopServer)
	})
}

// stopServer ends PostgreSQL and then the machine. The standbys of a primary get a moment for its last WAL.
func (n *simNode) stopServer() {
	w := n.w
	end := func() {
		if others := slices.DeleteFunc(slices.Clone(w.nodes), func(o *simNode) bool { return o == n || !w.quorum(o) }); w.leader == n && len(others) > 0 {
			w.step(n, Follows{})
			w.lead(others[w.rng.IntN(len(others))])
		}
		w.powerOff(n)
	}
	if n.standby || !n.postgres {
		end()
		return
	}
	n.drained = n.run
	n.await(w.upTo(100), func() bool { return false }, func() {
		n.postgres = false
		n.announce(ShutdownDone, func() {
			if w.leader != nil && w.quorum(n) && n.name == w.state().Ruler() {
				w.stops.clean = n.name
			}
			end()
		})
	})
}

// announce reports a stage of the shutdown until the log has it.
func (n *simNode) announce(stage Shutdown, then func()) {
	n.shutdown, n.assignment.Shutdown = stage, ""
	n.await(recordLimit, func() bool {
		n.report()
		return n.assignment.Shutdown == stage
	}, then)
}

// await calls then when the condition holds or the limit has passed, unless the companion ends before.
func (n *simNode) await(limit time.Duration, holds func() bool, then func()) {
	if limit <= 0 || holds() {
		then()
		return
	}
	const pause = 20 * time.Millisecond
	run := n.run
	n.w.after(pause, func() {
		if n.run == run {
			n.await(limit-pause, holds, then)
		}
	})
}

// note records an acknowledgement.
func (s *stops) note(now time.Duration, at place) {
	s.acks, s.clean = append(s.acks, ack{now, at}), ""
}

// checkLoss checks what a primary that has become ready lacks of the last one's commits. The leader cannot
// know what a primary has written in its last moments, so those of two leases do not count towards the limit.
func (w *world) checkLoss(primary *simNode) {
	s, settings := w.stops, w.state().Settings
	if len(s.acks) == 0 {
		return
	}
	last := s.acks[len(s.acks)-1]
	lacks := func(a ack) uint64 { return primary.at.limitOn(a.place.branch).Behind(a.place.lsn) }
	known := ack{place: place{last.place.branch, wal.LSN(0)}}
	if i := slices.IndexFunc(s.acks, func(a ack) bool { return a.at > last.at-2*settings.Lease }); i > 0 {
		known = s.acks[i-1]
	}
	switch {
	case lacks(last) > 0 && (s.allClean || s.clean != ""):
		w.fail("%s lacks %d acknowledged bytes after a clean stop", primary.name, lacks(last))
	case lacks(known) > settings.MaxLag:
		w.fail("%s lacks %d acknowledged bytes, beyond the limit of %d", primary.name, lacks(known), settings.MaxLag)
	case lacks(last) > 0:
		w.counts["replaced with a loss"]++
	case primary.at.limitOn(last.place.branch).Behind(last.place.branch.ended) > settings.MaxLag:
		w.counts["open transaction given up"]++
	case s.clean != "" && s.clean != primary.name:
		w.counts["replaced after a clean stop"]++
	}
	if primary.at.branch != last.place.branch {
		s.acks = nil
	}
}
