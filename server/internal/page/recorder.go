package page

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/heliosdb/helios/lag"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

const (
	sampleInterval = time.Second
	stepSeconds    = 5
	keptSteps      = 3600 / stepSeconds
)

// A step has the values of the charts for stepSeconds. Values that are not known are missing. A step does
// not change after it has ended.
type step struct {
	End int64              `json:"end"`           // Unix time in seconds
	WAL *float64           `json:"wal,omitempty"` // bytes per second that the primary has written
	Lag map[string]float64 `json:"lag"`           // the highest lag of each replica, in milliseconds
	TPS map[string]float64 `json:"tps"`           // transactions per second of each node
}

// A recorder keeps the last hour of the cluster. It is safe for concurrent use.
type recorder struct {
	silentAfter time.Duration // older bulletins leave a gap

	mu      sync.Mutex
	steps   []step      // guarded by mu; those that have ended, the oldest first
	open    step        // guarded by mu; End is 0 before the first sample
	written uint64      // guarded by mu; bytes of WAL in the open step
	during  float64     // guarded by mu; the seconds in which they were written
	last    walSample   // guarded by mu; zero if the last bulletin had no primary
	primary lag.History // guarded by mu; positions of the primaries over time
	cluster uint64      // guarded by mu; system identifier of these positions
}

// A walSample is a position of the primary.
type walSample struct {
	epoch uint64
	lsn   wal.LSN
	at    time.Time
}

// add records a bulletin that has arrived at the given time.
func (r *recorder) add(b *topology.Bulletin, arrived, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if end := now.Unix() - now.Unix()%stepSeconds + stepSeconds; end != r.open.End {
		r.beginStepLocked(end)
	}
	last := r.last
	r.last = (walSample{})
	if now.Sub(arrived) > r.silentAfter {
		return
	}
	if b.SystemID != r.cluster { // a major upgrade begins the positions again
		r.cluster, r.primary = b.SystemID, lag.History{}
	}
	for i := range b.Nodes {
		n := &b.Nodes[i]
		if n.State != "up" && n.State != "maintenance" {
			continue
		}
		if n.TransactionRate != nil {
			r.open.TPS[n.Name] = round(*n.TransactionRate)
		}
		switch {
		case n.Role == "replica" && n.Lag >= 0:
			r.open.Lag[n.Name] = max(r.open.Lag[n.Name], round(n.Lag.Seconds()*1000))
		case n.Name == b.Primary && n.CurrentLSN != 0:
			r.last = walSample{b.Epoch, n.CurrentLSN, arrived.Add(-n.Age)}
			r.primary.Add(r.last.at, r.last.lsn)
		}
	}
	if last.epoch != 0 && last.epoch == r.last.epoch && r.last.lsn >= last.lsn {
		r.written += uint64(r.last.lsn - last.lsn)
		r.during += r.last.at.Sub(last.at).Seconds()
	}
}

// beginStepLocked ends the open step. If the clock was set back, it drops the steps that are now in the future.
func (r *recorder) beginStepLocked(end int64) {
	if r.during > 0 {
		r.open.WAL = new(round(float64(r.written) / r.during))
	}
	r.steps = slices.DeleteFunc(append(r.steps, r.open), func(s step) bool { return s.End >= end || s.End < end-keptSteps*stepSeconds })
	r.open, r.written, r.during = step{End: end, Lag: map[string]float64{}, TPS: map[string]float64{}}, 0, 0
}

// stepsAfter returns the steps that have ended after a Unix time.
func (r *recorder) stepsAfter(after int64) []step {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(append([]step{}, r.steps...), func(s step) bool { return s.End <= after })
}

// ageOf returns how long ago the primary has last been at or below a position; 0 if it is still there. It
// returns false if that was before the first sample.
func (r *recorder) ageOf(lsn wal.LSN, now time.Time) (time.Duration, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.primary.LagOf(lsn, now)
}

// round keeps two decimals, so that the JSON is short.
func round(v float64) float64 { return math.Round(v*100) / 100 }
