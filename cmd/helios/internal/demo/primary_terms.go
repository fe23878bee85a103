package demo

import (
	"context"
	"sync"
	"time"
)

// termRecorder records the time at which each primary began to acknowledge writes. It identifies a
// primary by its timeline. A termRecorder is safe for concurrent use.
type termRecorder struct {
	mu      sync.Mutex
	all     []primaryTerm // guarded by mu; each on a newer timeline than the one before
	dual    uint64        // guarded by mu; see dualAcks
	changed chan struct{} // guarded by mu; closed when a term is added
}

// A primaryTerm is the period in which one node was the primary.
type primaryTerm struct {
	timeline int64
	since    time.Time // when its first write was acknowledged
}

func newTermRecorder() *termRecorder { return &termRecorder{changed: make(chan struct{})} }

// acknowledged() records a write that began at the given time and was acknowledged just
// now.
func (r *termRecorder) acknowledged(timeline int64, began time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if timeline > r.newestLocked().timeline {
		r.all = append(r.all, primaryTerm{timeline, time.Now()})
		close(r.changed)
		r.changed = make(chan struct{})
		return
	}
	for _, newer := range r.all {
		if newer.timeline > timeline && began.After(newer.since) {
			r.dual++
			return
		}
	}
}

func (r *termRecorder) newestLocked() primaryTerm {
	if len(r.all) == 0 {
		return primaryTerm{}
	}
	return r.all[len(r.all)-1]
}

// newest returns the newest primaryTerm; zero if there is none yet.
func (r *termRecorder) newest() primaryTerm {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.newestLocked()
}

// dualAcks returns the number of writes that show two primaries at the same time. Such a write
// began after the new primary's first acknowledgement, and the old primary still acknowledged it.
func (r *termRecorder) dualAcks() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.dual
}

// after() waits for a primaryTerm on a newer timeline.
func (r *termRecorder) after(ctx context.Context, timeline int64) (primaryTerm, error) {
	for {
		r.mu.Lock()
		newest, changed := r.newestLocked(), r.changed
		r.mu.Unlock()
		if newest.timeline > timeline {
			return newest, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return primaryTerm{}, context.Cause(ctx)
		}
	}
}
