package helios

import (
	"sync/atomic"

	"github.com/heliosdb/helios/pool"
)

// counts has the counters of a cluster. They never decrease.
type counts struct {
	retries        atomic.Uint64
	behind         atomic.Uint64
	learned        atomic.Uint64
	conflicts      atomic.Uint64
	waits          atomic.Uint64
	writesLost     atomic.Uint64
	resolved       atomic.Uint64
	primaryChanges atomic.Uint64
}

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

// executed returns the numbers of successful statements.
func (c *nodeCounts) executed() (reads, writes uint64) {
	for i := range c.statements {
		reads += c.statements[i].reads.Load()
		writes += c.statements[i].writes.Load()
	}
	return reads, writes
}

// bytes returns the traffic of all connections.
func (c *nodeCounts) bytes() (sent, received int64) {
	for i := range c.traffic {
		sent += c.traffic[i].Sent.Load()
		received += c.traffic[i].Received.Load()
	}
	return sent, received
}
