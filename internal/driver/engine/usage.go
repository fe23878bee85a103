package engine

import "sync/atomic"

// usage counts the Conns that the application has taken from database/sql or heliospgx, so that the cluster
// can stay open for them. It is safe for concurrent use.
type usage struct {
	closing atomic.Bool   // whether CloseWhenUnused was called
	closed  chan struct{} // closed when the cluster is
	shards  [32]struct {
		_     [56]byte // every statement changes a count, so each has its own cache line
		count atomic.Int64
	}
}

// CloseWhenUnused closes the cluster as soon as the application has released all Conns. It does not wait for
// them, but closes the cluster before it returns if there are none. No further Conn can be taken.
func (c *Cluster) CloseWhenUnused() {
	c.usage.closing.Store(true)
	c.nodes.BeginClose()
	c.closeIfUnused()
}

// Closing reports whether CloseWhenUnused was called.
func (c *Cluster) Closing() bool { return c.usage.closing.Load() }

// Closed returns a channel that is closed when the cluster is.
func (c *Cluster) Closed() <-chan struct{} { return c.usage.closed }

func (c *Cluster) closeIfUnused() {
	if c.usage.taken() == 0 {
		c.Close()
	}
}

// taken returns the number of Conns that the application has.
func (u *usage) taken() (n int) {
	for i := range u.shards {
		n += int(u.shards[i].count.Load())
	}
	return n
}
