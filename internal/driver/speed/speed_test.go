package speed

import (
	"testing"
	"time"
)

func TestATextIsTrustedWhenItOwesNothing(t *testing.T) {
	text := new(Statements).Of(1)
	runs := func() (n int) {
		for ; !text.Trusted(); n++ {
			text.AddPenalty(-1)
		}
		return n
	}
	incidents := func(n int) {
		for range n {
			text.Doubt(true)
			text.Doubt(true) // a second read of the same group
			runs()
		}
	}
	for _, step := range []struct {
		name   string
		change func()
		want   int
	}{
		{"new", func() {}, penaltyAtFirst},
		{"fast once more", func() { text.AddPenalty(-1) }, 0},
		{"doubted twice", func() { text.Doubt(false); text.Doubt(false) }, penaltyAtFirst},
		{"harmful, then doubted", func() { text.AddPenalty(PenaltyForHarm); text.Doubt(false) }, PenaltyForHarm},
		{"slow twice", func() { text.Delayed(); text.Delayed() }, penaltyAtFirst},
		{"slow after three incidents", func() { incidents(3); text.Delayed() }, penaltyAtFirst},
		{"in a fourth incident", func() { incidents(1) }, 0},
		{"slow after that", text.Delayed, PenaltyForHarm},
		{"slow again", func() { text.Delayed(); text.AddPenalty(-100); text.Delayed() }, PenaltyForHarm},
		{"slow after an answer in a group", func() { text.Answered(); text.Delayed() }, penaltyAtFirst},
		{"harmful for a long time", func() { text.AddPenalty(1 << 20) }, maxPenalty},
	} {
		if step.change(); runs() != step.want {
			t.Errorf("%s: not trusted after exactly %d fast runs", step.name, step.want)
		}
	}
}

func TestFrequentSlowGroupsDoNotRaiseTheLimit(t *testing.T) {
	p := NewPace(new(Trip))
	p.trip.Probed(time.Millisecond)
	for i := range 1000 {
		took := p.trip.Shortest() + 200*time.Microsecond
		if i%3 == 0 {
			took = p.Limit()
		}
		p.SawGroup(took, 16)
	}
	if got, want := p.Limit()-p.trip.Shortest(), 4*time.Millisecond; got > want {
		t.Errorf("a group waits for %v beyond a round trip, want at most %v", got, want)
	}
}

func TestGroupsOfCostlyReadsAreSmallAndMany(t *testing.T) {
	for name, tt := range map[string]struct {
		cost               time.Duration
		minWidth, maxWidth int
		minLanes, maxLanes int
	}{
		"by primary key":     {10 * time.Microsecond, largestGroup, largestGroup, fewestLanes, fewestLanes},
		"half a millisecond": {500 * time.Microsecond, 2, 5, 64, 100},
	} {
		p := NewPace(new(Trip))
		p.trip.Probed(time.Millisecond)
		for range 1000 {
			p.SawGroup(p.trip.Shortest()+time.Duration(p.Width())*tt.cost, p.Width())
		}
		if w, l := p.Width(), p.Lanes(2); w < tt.minWidth || w > tt.maxWidth || l < tt.minLanes || l > tt.maxLanes {
			t.Errorf("%s: %d reads in a group and %d lanes, want %+v", name, w, l, tt)
		}
	}
}
