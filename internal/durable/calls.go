package durable

import (
	"sync"
	"time"
)

// Calls tells whether calls that need a disk hang. The zero value is ready, and safe for concurrent use.
type Calls struct {
	mu      sync.Mutex
	pending int
	since   time.Time // when a call last ended, or the first pending one began
}

// Do makes a call, and returns its result.
func (c *Calls) Do(call func() error) error {
	c.count(1)
	defer c.count(-1)
	return call()
}

func (c *Calls) count(change int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pending == 0 || change < 0 {
		c.since = time.Now()
	}
	c.pending += change
}

// Waiting returns for how long calls have been pending while none has ended; 0 if none is pending.
func (c *Calls) Waiting() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pending == 0 {
		return 0
	}
	return time.Since(c.since)
}
