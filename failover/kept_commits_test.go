package failover

import (
	"testing"

	"github.com/heliosdb/helios/wal"
)

func TestKeptSinceEndsAtAChangeThatMayHaveLostCommits(t *testing.T) {
	kept := func(on wal.Timeline) Transition { return Transition{To: "n", Timeline: on, Lossless: true} }
	lossy := func(on wal.Timeline) Transition { return Transition{To: "n", Timeline: on} }
	for name, tt := range map[string]struct {
		history []Transition // after the first primary; timeline 0 has not become ready
		want    wal.Timeline
	}{
		"no change":                    {nil, 1},
		"two lossless changes":         {[]Transition{kept(2), kept(3)}, 1},
		"a lossy change":               {[]Transition{kept(2), lossy(3)}, 3},
		"a lossless one after it":      {[]Transition{lossy(2), kept(3)}, 2},
		"a lossy election that failed": {[]Transition{lossy(0), kept(3)}, 3},
		"an epoch without an election": {[]Transition{{}, kept(2)}, 1},
		"an election in progress":      {[]Transition{kept(2), lossy(0)}, 1},
		"a number that is used again":  {[]Transition{kept(2), lossy(2), kept(3)}, 3},
	} {
		s := State{History: append([]Transition{lossy(1)}, tt.history...)}
		if got := s.KeptSince(); got != tt.want {
			t.Errorf("%s: KeptSince() = %d, want %d", name, got, tt.want)
		}
	}
}

func TestOnlyAnElectionThatIsNotForcedBoundsTheAcknowledgedCommits(t *testing.T) {
	for forced, want := range map[bool]wal.LSN{false: 900, true: 0} {
		s := applyAll(t, append(threeNodes(),
			Command{Fence: &Fence{Epoch: 2, Forced: forced}},
			Command{Elect: &Elect{Epoch: 2, Node: "n2", Sealed: []Sealed{sealedAt("n2", 1, 900), sealedAt("n3", 1, 800)}}})...)
		if got := s.Acknowledged(); got != want {
			t.Errorf("forced=%t: Acknowledged() = %s, want %s", forced, got, want)
		}
	}
}
