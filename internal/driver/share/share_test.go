package share

import (
	"testing"
	"time"
)

func TestTextsDifferOnlyOutsideComments(t *testing.T) {
	for name, tt := range map[string]struct {
		a, b string
		same bool
	}{
		"a comment at the end":   {"SELECT 1", "SELECT 1 /*traceparent='00-ab'*/", true},
		"a line in front":        {"-- it's 7\nSELECT 1", "/* 8 */ SELECT 1", true},
		"comments in the middle": {"SELECT /* a */ 1", "SELECT /* b */ 1", true},
		"a comment without end":  {"SELECT 1 /*", "SELECT 1 --", true},
		"other constants":        {"SELECT pg_sleep(0) /* a */", "SELECT pg_sleep(9) /* a */", false},
		"a comment in a string":  {"SELECT '/* a */'", "SELECT '/* b */'", false},
	} {
		if got := hashWithoutComments(tt.a) == hashWithoutComments(tt.b); got != tt.same {
			t.Errorf("%s: %q and %q have the same hash: %t, want %t", name, tt.a, tt.b, got, tt.same)
		}
	}
}

func TestATextIsTrustedWhenItOwesNothing(t *testing.T) {
	text := new(texts).of("SELECT 1")
	runs := func() (n int) {
		for ; !text.trusted(); n++ {
			text.addPenalty(-1)
		}
		return n
	}
	incidents := func(n int) {
		for range n {
			text.doubt(true)
			text.doubt(true) // a second read of the same group
			runs()
		}
	}
	for _, step := range []struct {
		name   string
		change func()
		want   int
	}{
		{"new", func() {}, penaltyAtFirst},
		{"fast once more", func() { text.addPenalty(-1) }, 0},
		{"doubted twice", func() { text.doubt(false); text.doubt(false) }, penaltyAtFirst},
		{"harmful, then doubted", func() { text.addPenalty(penaltyForHarm); text.doubt(false) }, penaltyForHarm},
		{"slow twice", func() { text.delayed(); text.delayed() }, penaltyAtFirst},
		{"slow after three incidents", func() { incidents(3); text.delayed() }, penaltyAtFirst},
		{"in a fourth incident", func() { incidents(1) }, 0},
		{"slow after that", text.delayed, penaltyForHarm},
		{"slow again", func() { text.delayed(); text.addPenalty(-100); text.delayed() }, penaltyForHarm},
		{"slow after an answer in a group", func() { text.answered(); text.delayed() }, penaltyAtFirst},
		{"harmful for a long time", func() { text.addPenalty(1 << 20) }, maxPenalty},
	} {
		if step.change(); runs() != step.want {
			t.Errorf("%s: not trusted after exactly %d fast runs", step.name, step.want)
		}
	}
}

func TestFrequentSlowGroupsDoNotRaiseTheLimit(t *testing.T) {
	var p pace
	p.sawTrips(time.Millisecond, time.Millisecond)
	for i := range 1000 {
		took := p.trip + 200*time.Microsecond
		if i%3 == 0 {
			took = p.limit()
		}
		p.sawGroup(took, 16)
	}
	if got, want := p.limit()-p.trip, 4*time.Millisecond; got > want {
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
		var p pace
		p.sawTrips(time.Millisecond, time.Millisecond)
		for range 1000 {
			p.sawGroup(p.trip+time.Duration(p.width())*tt.cost, p.width())
		}
		if w, l := p.width(), p.lanes(2); w < tt.minWidth || w > tt.maxWidth || l < tt.minLanes || l > tt.maxLanes {
			t.Errorf("%s: %d reads in a group and %d lanes, want %+v", name, w, l, tt)
		}
	}
}
