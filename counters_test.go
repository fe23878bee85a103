package helios

import "testing"

func TestCountersIncludeAllShards(t *testing.T) {
	const sessions = shards + 3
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
	var c nodeCounts
	for range sessions {
		traffic := c.nextTraffic()
		traffic.Sent.Add(1)
		traffic.Received.Add(2)
	}
	if sent, received := c.bytes(); sent != sessions || received != 2*sessions {
		t.Errorf("bytes() = %d, %d, want %d, %d", sent, received, sessions, 2*sessions)
	}
}
