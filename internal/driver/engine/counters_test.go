package engine_test

import (
	"testing"
)

func TestCountersIncludeAllShards(t *testing.T) {
	const sessions = 35 // more than there are shards
	play(t, 2, rare+"&consistency=eventual", func(s *stage) {
		for range sessions {
			conn := s.session()
			s.exec(s.Context(), conn, insert)
			s.node(s.Context(), conn)
		}
		nodes := s.cluster.Status().Nodes
		if writes, reads := nodes[0].Writes, nodes[1].Reads; writes != sessions || reads != sessions {
			s.Errorf("%d writes on the primary and %d reads on the replica, want %d each", writes, reads, sessions)
		}
	})
}
