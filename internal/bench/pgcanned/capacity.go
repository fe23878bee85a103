package pgcanned

import (
	"sync"
	"time"
)

// capacity limits a server to a fixed number of slots. Each slot executes one query at a time.
// Further queries wait in the order of their arrival. capacity only calculates when each query
// ends.
type capacity struct {
	each time.Duration // time for one query

	mu   sync.Mutex
	free []time.Time // guarded by mu; for each slot, the time at which it is free
}

// SetCapacity makes queries on the node take time. The node executes up to atOnce queries at a
// time, and further queries wait. The parameter each is the duration of one query. All statements
// that a client sends with one call of Write count as one query. Without SetCapacity, queries take
// no time.
func (n *Node) SetCapacity(atOnce int, each time.Duration) {
	n.capacity.Store(&capacity{each: each, free: make([]time.Time, atOnce)})
}

// begin adds a query that arrives now, and returns when it ends.
func (c *capacity) begin(now time.Time) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := 0
	for i, at := range c.free {
		if at.Before(c.free[first]) {
			first = i
		}
	}
	if c.free[first].Before(now) {
		c.free[first] = now
	}
	c.free[first] = c.free[first].Add(c.each)
	return c.free[first]
}
