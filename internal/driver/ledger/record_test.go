package ledger

import (
	"testing"

	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// A standby does not report the timeline of its position. If the position may be on either of two
// timelines, the session's next read gets a position from the primary instead.
func TestPositionOfAReadIsStoredWithItsTimeline(t *testing.T) {
	history := wal.History{{Timeline: 2, LSN: 100}}
	for name, tt := range map[string]struct {
		node  topology.Node
		bound pool.Sight
		want  wal.Position // zero if the next read must ask the primary
	}{
		"replica on the cluster's timeline":                    {topology.Node{Role: topology.RoleReplica, Timeline: 2}, pool.Sight{Recovering: true, At: 150}, wal.Position{Timeline: 2, LSN: 150}},
		"replica on the old timeline, before the switch point": {topology.Node{Role: topology.RoleReplica, Timeline: 1}, pool.Sight{Recovering: true, At: 100}, wal.Position{Timeline: 1, LSN: 100}},
		"replica on the old timeline, after the switch point":  {topology.Node{Role: topology.RoleReplica, Timeline: 1}, pool.Sight{Recovering: true, At: 101}, wal.Position{}},
		"replica on an unknown timeline":                       {topology.Node{Role: topology.RoleReplica}, pool.Sight{Recovering: true, At: 90}, wal.Position{}},
		"replica without a position":                           {topology.Node{Role: topology.RoleReplica, Timeline: 2}, pool.Sight{Recovering: true}, wal.Position{}},
		"replica whose promotion is not known yet":             {topology.Node{Role: topology.RoleReplica, Timeline: 1}, pool.Sight{Timeline: 2, At: 120}, wal.Position{Timeline: 2, LSN: 120}},
		"replica that was promoted after the read":             {topology.Node{Role: topology.RolePrimary, Timeline: 2}, pool.Sight{Recovering: true, At: 90}, wal.Position{}},
		"primary":                   {topology.Node{Role: topology.RolePrimary, Timeline: 2}, pool.Sight{Timeline: 2, At: 150}, wal.Position{Timeline: 2, LSN: 150}},
		"primary that was replaced": {topology.Node{Role: topology.RolePrimary, Timeline: 1}, pool.Sight{Timeline: 1, At: 150}, wal.Position{Timeline: 1, LSN: 150}},
	} {
		tt.node.Name = "n1"
		s := new(session.State)
		recordRead(&topology.View{SystemID: 7, Timeline: 2, History: history, Nodes: []topology.Node{tt.node}}, "n1", 0, s, &tt.bound)
		got := s.Token()
		if at := (wal.Position{Timeline: got.Timeline, LSN: got.LSN}); at != tt.want {
			t.Errorf("%s: the token has the position %v, want %v", name, at, tt.want)
		}
		if blind := s.HasUnlocated(); blind != (tt.want == wal.Position{}) {
			t.Errorf("%s: the next read asks the primary: %t, want %t", name, blind, !blind)
		}
	}
}
