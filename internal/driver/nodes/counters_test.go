package nodes_test

import (
	"testing"

	"github.com/heliosdb/helios/internal/testkit/stage"
)

func TestCountersIncludeAllShards(t *testing.T) {
	const sessions = 35 // more than there are shards
	stage.Play(t, 2, stage.Rare+"&consistency=eventual", func(s *stage.Stage) {
		for range sessions {
			conn := s.Session()
			s.Exec(s.Context(), conn, stage.Insert)
			s.ReadNode(s.Context(), conn)
		}
		nodes := s.Driver.Status().Nodes
		if writes, reads := nodes[0].Writes, nodes[1].Reads; writes != sessions || reads != sessions {
			s.Errorf("%d writes on the primary and %d reads on the replica, want %d each", writes, reads, sessions)
		}
	})
}
