package logical

import (
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/wal"
)

func TestAnOriginalIsAdvancedOnlyWithinTheWALThatFailoversHaveKept(t *testing.T) {
	on := Replica{SwitchLSN: 200, Logged: failover.Slots{Known: []failover.Slot{{Name: "feed"}, {Name: "away", Fork: 100}}}}
	tests := map[string]struct {
		slot string
		at   wal.LSN
		want bool
	}{
		"at the switch point":           {"feed", 200, true},
		"after the switch point":        {"feed", 201, false},
		"at an earlier failover":        {"away", 100, true},
		"after an earlier failover":     {"away", 101, false},
		"a slot that the log lacks yet": {"new", 1, false},
	}
	for name, tt := range tests {
		if got := on.primaryHasKept(tt.slot, tt.at); got != tt.want {
			t.Errorf("%s: primaryHasKept(%q, %v) = %v, want %v", name, tt.slot, tt.at, got, tt.want)
		}
	}
}
