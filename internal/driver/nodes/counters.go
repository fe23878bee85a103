package nodes

import (
	"sync/atomic"

	"github.com/heliosdb/helios/pool"
)

// nodeCounts has the counters of one node.
//
// Every statement changes the counters of statements and bytes. With one copy, all processors would
// compete for its cache line. So these counters have several shards, and their value is the sum.
type nodeCounts struct {
	failures atomic.Uint64
	dialed   atomic.Uint64 // number of connection attempts; chooses the shard of traffic

	_          [64]byte
	statements [shards]statementShard // a Conn uses one of them
	traffic    [shards]trafficShard   // a physical connection uses one of them
}

// shards is the number of shards of a counter.
const shards = 32

// A statementShard counts successful statements. It fills a cache line.
type statementShard struct {
	reads, writes atomic.Uint64
	_             [48]byte
}

// A trafficShard counts bytes. It fills a cache line.
type trafficShard struct {
	pool.Traffic
	_ [48]byte
}

// nextTraffic returns the counters for a new physical connection.
func (c *nodeCounts) nextTraffic() *pool.Traffic { return &c.traffic[c.dialed.Add(1)%shards].Traffic }

// Counts are the totals of one node.
type Counts struct {
	Reads, Writes            uint64 // successful statements
	Failures                 uint64 // connections that were refused or failed
	BytesSent, BytesReceived int64
}

func (c *nodeCounts) sum() Counts {
	sum := Counts{Failures: c.failures.Load()}
	for i := range shards {
		sum.Reads += c.statements[i].reads.Load()
		sum.Writes += c.statements[i].writes.Load()
		sum.BytesSent += c.traffic[i].Sent.Load()
		sum.BytesReceived += c.traffic[i].Received.Load()
	}
	return sum
}
