package nodes

import (
	"fmt"
	"testing"
	"time"

	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// BenchmarkAnswer measures what the driver does with one probe answer of a replica, while there is
// no primary.
func BenchmarkAnswer(b *testing.B) {
	forSizes(b, func(b *testing.B, c *Set) {
		answers := crowd(c, 1)
		hear(c, answers...)
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			hear(c, answers[i%len(answers)])
		}
	})
}

// BenchmarkPromotion measures what the driver does with the answers of all nodes after a promotion.
func BenchmarkPromotion(b *testing.B) {
	forSizes(b, func(b *testing.B, c *Set) {
		hear(c, crowd(c, 1)...)
		b.ReportAllocs()
		for timeline := wal.Timeline(2); b.Loop(); timeline++ {
			answers := crowd(c, timeline)
			o := &answers[int(timeline)%len(answers)]
			o.Role, o.CurrentLSN = topology.RolePrimary, o.ReplayLSN
			hear(c, answers...)
		}
	})
}

// forSizes runs f for clusters of several sizes. No connection is made.
func forSizes(b *testing.B, f func(*testing.B, *Set)) {
	for _, nodes := range []int{16, 128, 256} {
		b.Run(fmt.Sprintf("nodes=%d", nodes), func(b *testing.B) {
			f(b, newSet(b, nodes, Config{}))
		})
	}
}

// crowd returns an answer of each node as a replica on the given timeline.
func crowd(c *Set, timeline wal.Timeline) []topology.Observation {
	var answers []topology.Observation
	for i, n := range c.board.Peek().Nodes {
		answers = append(answers, topology.Observation{
			Node: n.Name, At: time.Now(), Role: topology.RoleReplica, SystemID: 7,
			Timeline: timeline, ReplayLSN: 100, StartedAt: time.Unix(int64(i+1), 0),
		})
	}
	return answers
}

// hear handles answers like those of the prober.
func hear(c *Set, answers ...topology.Observation) {
	for i := range answers {
		c.board.Observe(answers[i])
		c.heard(&answers[i])
	}
}
