package failover

import (
	"testing"

	"github.com/heliosdb/helios/wal"
)

// replaced returns a semisync cluster in a fenced epoch: n1 was the last ready primary, and n2 was
// elected after it and failed.
func replaced(t *testing.T) *State {
	t.Helper()
	settings := DefaultSettings()
	settings.Mode = Semisync
	at := func(node string, lsn wal.LSN) Sealed {
		return Sealed{Node: node, Position: wal.Position{Timeline: 1, LSN: lsn}, Reign: 1}
	}
	return applyAll(t, join("n1"), join("n2"), join("n3"),
		Command{Settings: &settings},
		Command{Found: &Found{Node: "n1", SystemID: 7, Timeline: 1}},
		Command{Ready: &Ready{Epoch: 1, Timeline: 1}},
		Command{SyncSet: &SyncSet{Members: []string{"n2", "n3"}, K: 1}},
		Command{Fence: &Fence{Epoch: 2, Reason: "n1 is silent"}},
		Command{Elect: &Elect{Epoch: 2, Node: "n2", Sealed: []Sealed{at("n2", 0x5000), at("n3", 0x4000)}}},
		Command{Fence: &Fence{Epoch: 3, Reason: "n2 is silent"}})
}

// Absent members count only beside a node that has every acknowledged commit.
func TestElectionWithAbsentMembers(t *testing.T) {
	s := replaced(t)
	n1 := Sealed{Node: "n1", Position: wal.Position{Timeline: 1, LSN: 0x5100}, Reign: 1}
	n3 := Sealed{Node: "n3", Position: wal.Position{Timeline: 1, LSN: 0x4000}, Reign: 1}
	absent := Sealed{Node: "n2", Position: wal.Position{Timeline: 1, LSN: 1}, Absent: true}
	for _, tt := range []struct {
		name   string
		node   string
		sealed []Sealed
		ok     bool
	}{
		{"the last ready primary", "n1", s.withAbsent([]Sealed{n1, n3}), true},
		{"the last ready primary alone", "n1", s.withAbsent([]Sealed{n1}), true},
		{"one standby of two", "n3", s.withAbsent([]Sealed{n3}), false},
		{"one standby of two, and the other absent", "n3", []Sealed{n3, absent}, false},
		{"a standby that lacks WAL of the last ready primary", "n3", s.withAbsent([]Sealed{n1, n3}), false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, err := s.Apply(Command{Elect: &Elect{Epoch: 3, Node: tt.node, Sealed: tt.sealed}})
			if (err == nil) != tt.ok {
				t.Errorf("elect %s with %+v: %v, want success %v", tt.node, tt.sealed, err, tt.ok)
			}
		})
	}
}

// Companions of the first release ignore Absent. They must accept the same elections, or their
// copies of the log would differ.
func TestTheFirstReleaseAcceptsElectionsWithAbsentMembers(t *testing.T) {
	s := replaced(t)
	sealed := s.withAbsent([]Sealed{{Node: "n1", Position: wal.Position{Timeline: 1, LSN: 0x5100}, Reign: 1}})
	counted := 0 // the rule of the first release
	for _, a := range sealed {
		if a.Position.LSN != 0 && s.SyncSet.Has(a.Node) {
			counted++
		}
	}
	if counted < s.SyncSet.Need() {
		t.Errorf("%d members of the sync set count in %+v, want %d", counted, sealed, s.SyncSet.Need())
	}
}
