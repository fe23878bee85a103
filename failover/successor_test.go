package failover

import "testing"

func TestSuccessorIsTheChoiceOfASwitchover(t *testing.T) {
	s := &State{Settings: DefaultSettings(), Primary: "n1", Members: []Member{{Name: "n1"}, {Name: "n2"}, {Name: "n3"}}}
	n1 := Report{Node: "n1", Postgres: ServerUp, LSN: 9}
	n2 := Report{Node: "n2", Postgres: ServerUp, Streaming: true, LSN: 9, ReplayLSN: 8}
	n3 := Report{Node: "n3", Postgres: ServerUp, Streaming: true, LSN: 9, ReplayLSN: 9}
	paused := n2
	paused.Paused = true
	for name, tt := range map[string]struct {
		reports       []Report
		to, node, why string
	}{
		"the best":       {[]Report{n1, n2, n3}, "", "n3", ""},
		"the wanted one": {[]Report{n1, n2, n3}, "n2", "n2", ""},
		"a silent one":   {[]Report{n1, n2}, "n3", "", "n3 does not report"},
		"none":           {[]Report{n1, paused}, "", "", "no standby can take over at once: replay of n2 is paused; n3 does not report"},
	} {
		if node, why := Successor(s, tt.reports, tt.to); node != tt.node || why != tt.why {
			t.Errorf("%s: Successor = %q, %q, want %q, %q", name, node, why, tt.node, tt.why)
		}
	}
}
