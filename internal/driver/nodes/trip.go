package nodes

import (
	"sync/atomic"
	"time"
)

// A roundTrip is the shortest recent time in which a node has answered: that of the network, without a queue. Only speed
// depends on it, so concurrent calls may lose each other's updates. The zero value has no measurement.
type roundTrip struct{ shortest atomic.Int64 }

// probed takes the time of a probe. Only probes raise the value, and slowly, so that a queue does not count as distance.
func (t *roundTrip) probed(d time.Duration) {
	if old := t.shortest.Load(); old != 0 {
		d = min(d, time.Duration(old+old/8+1))
	}
	t.shortest.Store(int64(d))
}

// BeyondTrip takes the time of a statement on n, and returns the part in which it has waited or was executed.
func (n *Node) BeyondTrip(d time.Duration) time.Duration {
	trip := time.Duration(n.trip.shortest.Load())
	if d < trip {
		n.trip.shortest.Store(int64(max(d, 1)))
		return 0
	}
	return d - trip
}
