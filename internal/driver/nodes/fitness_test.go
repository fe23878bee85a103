package nodes

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
)

// A probe may show a new timeline before the driver routes statements by that timeline. Positions
// on the two timelines cannot be compared.
func TestPositionCountsOnlyOnTheTimelineThatStatementsAreRoutedBy(t *testing.T) {
	started, connected := time.Unix(1, 0), time.Unix(100, 0)
	replica := &topology.Node{Name: "n2", Role: topology.RoleReplica, State: topology.StateUp, Timeline: 2}
	probe := &topology.Observation{Node: "n2", At: connected.Add(time.Second), StartedAt: started, Replayed: true, ReplayLSN: 600}
	report := &topology.Reported{StartedAt: started, Timeline: 2, ReplayLSN: 700}
	for name, tt := range map[string]struct {
		routed       *Routes
		probed, told uint64
	}{
		"older timeline": {&Routes{View: &topology.View{Timeline: 1}}, 0, 0},
		"same timeline":  {&Routes{View: &topology.View{Timeline: 2}}, 600, 700},
	} {
		t.Run(name, func(t *testing.T) {
			load := &router.Backend{Name: "n2"}
			f := newFitness(load, new(ruleClock))
			f.connected(connected)
			f.probed(probe, replica, tt.routed)
			if got := uint64(load.Replay()); got != tt.probed {
				t.Errorf("Replay() = %d after a probe, want %d", got, tt.probed)
			}
			f.told(report, connected.Add(time.Minute), replica, tt.routed)
			if got := uint64(load.Replay()); got != tt.told {
				t.Errorf("Replay() = %d after a companion's report, want %d", got, tt.told)
			}
		})
	}
}

func TestAnOpenBreakerLetsReadsTryAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSet(t, 1, Config{}).All()[0]
		fail := func(times int) {
			for range times {
				n.fitness.failed(io.EOF)
			}
		}
		want := func(when string, avoided bool) {
			t.Helper()
			if synctest.Wait(); n.load.Blocked() != avoided {
				t.Errorf("%s: reads avoid the node: %t, want %t", when, !avoided, avoided)
			}
		}
		fail(breakerFailures - 1)
		n.Executed(0, false)
		fail(breakerFailures - 1)
		want("with a success between the failures", false)
		fail(1)
		want("after failures in a row", true)
		time.Sleep(breakerCooldown + time.Second)
		want("after the cooldown", false)
		fail(1)
		want("after a failed trial", true)
		time.Sleep(breakerCooldown + time.Second)
		n.Executed(0, false)
		fail(1)
		want("after a successful trial and one failure", false)
	})
}

func TestAReplicaWithTooMuchLagIsNotAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSet(t, 1, Config{MaxLag: 100 * time.Millisecond})
		n := s.All()[0]
		n.fitness.setLag(time.Second)
		begun := time.Now()
		if NewReplayWaiters(s).Await(t.Context(), &Routes{Current: []*Node{n}}, Wanted{LSN: 100, Until: begun.Add(time.Second), CatchUp: time.Second}) || time.Since(begun) != 0 {
			t.Errorf("Await took %v, want false at once", time.Since(begun))
		}
	})
}

func TestReadsAvoidAReplicaLittleLongerThanItIsBehind(t *testing.T) {
	const needed, step = 100, 100 * time.Microsecond
	for _, behind := range []time.Duration{5 * time.Millisecond, 35 * time.Millisecond, 70 * time.Millisecond, 10 * time.Second} {
		f, begun := newFitness(&router.Backend{Name: "n2"}, new(ruleClock)), time.Unix(100, 0)
		var avoided time.Duration
		failures := 0
		for ; ; avoided += step {
			now := begun.Add(avoided)
			if f.rests(needed, now) {
				continue
			}
			if avoided >= behind {
				break
			}
			for range 3 { // concurrent reads
				f.proved(needed-1, needed, now)
			}
			failures++
		}
		if most := behind + min(max(behind/8, shortestRest), longestRest) + step; avoided > most {
			t.Errorf("a replica that is behind for %v was avoided for %v, want at most %v", behind, avoided, most)
		}
		if most := 40 + int(behind/longestRest); failures > most {
			t.Errorf("a replica that is behind for %v was asked %d times in vain, want at most %d", behind, failures, most)
		}
	}
}
