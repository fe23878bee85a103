package logical

import (
	"fmt"
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/wal"
)

func TestHowAConsumerReturnsAfterAFailover(t *testing.T) {
	const (
		fork  = wal.LSN(0x3000100)
		ahead = `START_REPLICATION SLOT "feed" LOGICAL 0/3000118 (proto_version '2')`
	)
	logged := failover.Slots{Known: []failover.Slot{{Name: "feed", Fork: fork, Exposed: true}}}
	for name, c := range map[string]struct {
		promoted  bool // this run of the companion has promoted the server
		confirmed wal.LSN
		command   string // "" if the slot is not in use
		want      string // the slots that are ahead, and those that are checked
	}{
		"from the slot's position":    {true, fork, `START_REPLICATION SLOT "feed" LOGICAL 0/0`, "[] [feed]"},
		"one byte after the fork":     {true, fork, `START_REPLICATION SLOT feed LOGICAL 0/3000101 ("proto_version" '1')`, "[] [feed]"},
		"not yet":                     {true, fork, "", "[] []"},
		"without a stream so far":     {true, fork, "IDENTIFY_SYSTEM", "[] []"},
		"for a short stream":          {true, fork + 800, "", "[] [feed]"},
		"ahead":                       {true, fork + 800, ahead, "[{feed 50331904 false}] []"},
		"ahead, to another companion": {false, fork, ahead, "[{feed 50331904 false}] []"},
		"before any companion looked": {false, fork + 800, ahead, "[{feed 50331904 true}] []"},
	} {
		var checker returnChecker
		if c.promoted {
			checker = newReturnChecker([]string{"feed"}, fork)
		}
		feed := slot{Name: "feed", Confirmed: c.confirmed}
		var consumers []consumer
		if c.command != "" {
			feed.PID = 7
			consumers = []consumer{{Slot: "feed", Command: c.command}}
		}
		if got := fmt.Sprint(checker.check([]slot{feed}, logged, consumers), checker.checkedOf(logged)); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

// A consumer that works in batches may begin its second stream between two surveys.
func TestAConsumerAtThePortIsNotAheadIfAllReplicasHaveAnswered(t *testing.T) {
	logged := failover.Slots{Known: []failover.Slot{{Name: "feed", Fork: 100}}}
	for direct, want := range map[bool]int{false: 0, true: 1} {
		checker := newReturnChecker([]string{"feed"}, 100)
		second := consumer{Slot: "feed", Direct: direct, Command: "START_REPLICATION SLOT feed LOGICAL 0/900"}
		if got := checker.check([]slot{{Name: "feed", Confirmed: 0x900, PID: 7}}, logged, []consumer{second}); len(got) != want {
			t.Errorf("direct = %t: ahead are %v, want %d", direct, got, want)
		}
	}
}
