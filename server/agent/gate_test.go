package agent

import (
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

// fakeQuorum is a quorum with fixed positions of the standbys.
type fakeQuorum struct {
	has  map[string]wal.LSN
	head wal.Position
}

func (f *fakeQuorum) Position() wal.Position { return f.head }

func (f *fakeQuorum) Quorum(k int, names []string) relay.Confirmation {
	var best []wal.LSN
	for _, name := range names {
		if at, ok := f.has[name]; ok {
			best = append(best, at)
		}
	}
	if len(best) < k {
		return relay.Confirmation{}
	}
	for i := range best {
		for j := range best {
			if best[i] > best[j] {
				best[i], best[j] = best[j], best[i]
			}
		}
	}
	return relay.Confirmation{Write: best[k-1], Flush: best[k-1], Apply: best[k-1]}
}

// A gateTest is the gate of the primary of epoch 1 with a lease from 10 s to 12 s.
type gateTest struct {
	*gate
	now          time.Duration
	standbys     *fakeQuorum
	settledCalls int // how often onSettled was called
}

func newGateTest() *gateTest {
	g := &gateTest{now: 11 * time.Second, standbys: &fakeQuorum{has: map[string]wal.LSN{}, head: wal.Position{Timeline: 1, LSN: 1000}}}
	g.gate = &gate{clock: func() time.Duration { return g.now }, lease: new(Lease), standbys: g.standbys, onSettled: func() { g.settledCalls++ }}
	g.setSource("local")
	g.setEpoch(1)
	g.lease.Grant(10*time.Second, 2*time.Second, 1)
	return g
}

func (g *gateTest) ask() wal.LSN {
	return g.confirm(relay.Question{Source: "local", Timeline: g.standbys.head.Timeline, Head: g.standbys.head.LSN}).Flush
}

func TestTheGateConfirmsWhileTheLeaseHolds(t *testing.T) {
	tier.Quick(t)
	for name, tt := range map[string]struct {
		edit func(*gateTest)
		want wal.LSN
	}{
		"async: all received WAL":                   {func(g *gateTest) { g.setSyncSet(1, async) }, 1000},
		"before there is a set":                     {func(*gateTest) {}, 0},
		"a set of another epoch":                    {func(g *gateTest) { g.setSyncSet(2, async) }, 0},
		"K 1 of two standbys":                       {func(g *gateTest) { g.setSyncSet(1, failover.SyncSet{Members: []string{"n2", "n3"}, K: 1}) }, 900},
		"K 2 of two standbys":                       {func(g *gateTest) { g.setSyncSet(1, failover.SyncSet{Members: []string{"n2", "n3"}, K: 2}) }, 800},
		"K 2 with one known standby":                {func(g *gateTest) { g.setSyncSet(1, failover.SyncSet{Members: []string{"n2", "n4"}, K: 2}) }, 0},
		"the set without the better standby":        {func(g *gateTest) { g.setSyncSet(1, semisync("n3")) }, 800},
		"a standby with more than the received WAL": {func(g *gateTest) { g.setSyncSet(1, semisync("n2")); g.standbys.head.LSN = 850 }, 850},
		"after the end of the lease":                {func(g *gateTest) { g.setSyncSet(1, async); g.now = 12 * time.Second }, 0},
		"after the lease was given back":            {func(g *gateTest) { g.setSyncSet(1, async); g.lease.GiveBack(g.now) }, 0},
		"after a fence":                             {func(g *gateTest) { g.setSyncSet(1, async); g.closeBefore(2) }, 0},
		"after a fence, during a planned stop":      {func(g *gateTest) { g.setSyncSet(1, async); g.closeBefore(2); g.setStopping(true) }, 1000},
		"without a lease, during a planned stop": {
			func(g *gateTest) {
				g.setSyncSet(1, async)
				g.closeBefore(2)
				g.setStopping(true)
				g.now = 12 * time.Second
			}, 0,
		},
		"for a standby":                    {func(g *gateTest) { g.setSyncSet(1, async); g.setEpoch(0) }, 0},
		"with the lease of an older epoch": {func(g *gateTest) { g.setSyncSet(1, async); g.setEpoch(2); g.setSyncSet(2, async) }, 0},
		"for another source":               {func(g *gateTest) { g.setSyncSet(1, async); g.setSource("another") }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			g := newGateTest()
			g.standbys.has["n2"], g.standbys.has["n3"] = 900, 800
			tt.edit(g)
			if got := g.ask(); got != tt.want {
				t.Errorf("confirmed up to %s, want %s", got, tt.want)
			}
		})
	}
}

func TestTheConfirmedPositionNeverGoesBack(t *testing.T) {
	tier.Quick(t)
	g := newGateTest()
	g.setSyncSet(1, async)
	if got := g.ask(); got != 1000 {
		t.Fatalf("confirmed up to %s, want 1000", got)
	}
	g.standbys.head.LSN = 2000
	g.now = 12 * time.Second
	if got := g.ask(); got != 1000 {
		t.Errorf("confirmed up to %s without a lease, want 1000", got)
	}
	g.lease.Grant(g.now, time.Second, 1)
	g.setSyncSet(1, semisync("n2"))
	g.standbys.has["n2"] = 500
	if got := g.ask(); got != 1000 {
		t.Errorf("confirmed up to %s with a standby at 500, want 1000", got)
	}
	g.standbys.has["n2"] = 1500
	if got := g.ask(); got != 1500 {
		t.Errorf("confirmed up to %s with a standby at 1500, want 1500", got)
	}
	g.standbys.head = wal.Position{Timeline: 2, LSN: 1800}
	g.now = time.Minute
	if got := g.ask(); got != 0 {
		t.Errorf("confirmed up to %s on a new timeline without a lease, want 0", got)
	}
}

func TestASetSettlesWhenItHasAllEarlierWAL(t *testing.T) {
	tier.Quick(t)
	g := newGateTest()
	if got := g.state(); got.Settled || got.Set.K != 0 {
		t.Errorf("state before there is a set = %+v", got)
	}
	g.setSyncSet(1, async)
	if got := g.state(); !got.Settled {
		t.Errorf("state = %+v, want an empty set to be settled", got)
	}
	set := semisync("n2", "n3")
	g.setSyncSet(1, set)
	g.standbys.has["n2"] = 999
	if got := g.state(); got.Settled || got.Changed != 1000 || !sameSet(got.Set, set) {
		t.Errorf("state = %+v, want it not settled before 1000", got)
	}
	g.standbys.head.LSN = 5000
	g.setSyncSet(1, set) // setting the same set again changes nothing
	g.standbys.has["n3"] = 1000
	g.ask()
	g.ask()
	if g.settledCalls != 1 {
		t.Errorf("onSettled was called %d times, want once", g.settledCalls)
	}
	if got := g.state(); !got.Settled || got.Changed != 1000 {
		t.Errorf("state = %+v, want it settled at 1000", got)
	}
	g.setSyncSet(1, semisync("n2"))
	if got := g.state(); got.Settled || got.Changed != 5000 {
		t.Errorf("state = %+v, want it not settled before 5000", got)
	}
	g.setEpoch(2)
	if got := g.state(); got.Settled || got.Changed != 0 {
		t.Errorf("state in a new epoch = %+v, want none", got)
	}
}
