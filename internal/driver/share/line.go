package share

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/driver/nodes"
)

// A line has the groups of one node. New reads join the open group. A group is admitted when its leader may
// ask for a connection, and stays open until it has one or is full.
type line struct {
	sharer *Sharer
	node   *nodes.Node
	procs  int
	known  atomic.Bool // the value of pace.known

	mu        sync.Mutex
	open      *group    // guarded by mu; nil if there is none
	admitted  int       // guarded by mu; number of admitted groups that have not ended
	pace      pace      // guarded by mu
	measuring bool      // guarded by mu; whether pace.trip is being measured
	measured  time.Time // guarded by mu; the end of the last such measurement
	stalled   bool      // guarded by mu; whether the node has answered nothing since the last incident
	resumed   time.Time // guarded by mu; the first answer after that incident
}

// join adds r to the open group. If there is none, it returns a new one, which the caller must lead.
func (l *line) join(r *Read) *group {
	l.mu.Lock()
	defer l.mu.Unlock()
	if g := l.open; g != nil {
		g.reads = append(g.reads, r)
		if len(g.reads) >= l.pace.width() {
			l.open = nil
			l.admitLocked(g)
		}
		return nil
	}
	g := newGroup(l, r)
	l.open = g
	if l.hasLaneLocked() {
		l.admitLocked(g)
	}
	return g
}

// hasLaneLocked reports whether a group that is not full may be admitted. Waiting for a lane takes at most
// one round trip. So groups wait only if the reads would wait as long for connections of their own.
func (l *line) hasLaneLocked() bool {
	return l.admitted < l.pace.lanes(l.procs) || l.node.Running() < 2*l.sharer.conns
}

// admitLocked wakes the leader of g.
func (l *line) admitLocked(g *group) {
	if !g.admitted {
		g.admitted = true
		l.admitted++
		g.turn <- struct{}{}
	}
}

// close lets no further read join g. It returns the current pace.
func (l *line) close(g *group) pace {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open == g {
		l.open = nil
	}
	return l.pace
}

// end frees the lane of g, which must be closed, and records its time.
func (l *line) end(g *group) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if g.admitted {
		l.admitted--
	}
	if g.timed {
		l.pace.sawGroup(g.took, len(g.sent))
	}
	if g.outcome == Answered {
		l.resumeLocked()
	}
	if l.open != nil && l.hasLaneLocked() {
		l.admitLocked(l.open)
	}
}

// late records that a group which was sent at begun has exceeded its time limit, and reports whether that is a new
// incident. An incident includes all groups that are sent before the node answers again.
func (l *line) late(begun time.Time) (incident bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stalled || begun.Before(l.resumed) {
		return false
	}
	l.stalled = true
	return true
}

// resumeLocked records an answer of the node.
func (l *line) resumeLocked() {
	if l.stalled {
		l.stalled, l.resumed = false, time.Now()
	}
}

// judge records the time of a read without a group. Most reads are fast or slow, but some are neither.
func (l *line) judge(took time.Duration) (fast, slow bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.resumeLocked()
	return l.pace.known && took <= l.pace.fast(), l.pace.known && l.pace.sawAlone(took)
}

const (
	// tripInterval is the time between two measurements of an empty round trip to a crowded node.
	tripInterval = time.Second
	// tripSamples is the number of round trips in a measurement.
	tripSamples = 4
)

// measureTrip measures an empty round trip in the background, unless that was done recently. The time of a
// read alone does not tell a slow statement from a distant server.
func (l *line) measureTrip() {
	l.mu.Lock()
	due := !l.measuring && time.Since(l.measured) >= tripInterval
	l.measuring = l.measuring || due
	l.mu.Unlock()
	if !due {
		return
	}
	l.sharer.nodes.Go(func() {
		shortest, average, err := l.ping(l.sharer.nodes.Context())
		l.mu.Lock()
		defer l.mu.Unlock()
		l.measuring, l.measured = false, time.Now()
		if err == nil {
			l.pace.sawTrips(shortest, average)
			l.known.Store(true)
		}
	})
}

var errNoAnswer = errors.New("no answer to an empty round trip")

// ping returns the time of empty round trips.
func (l *line) ping(ctx context.Context) (shortest, average time.Duration, err error) {
	conn, err := l.node.Borrow(ctx)
	if err != nil {
		return 0, 0, err
	}
	defer l.node.GiveBack(conn, nil)
	defer conn.Unlimit()
	shortest = tripInterval
	for range tripSamples {
		begun := time.Now()
		conn.Limit(tripInterval, errNoAnswer)
		conn.NewCall().CommitsNothing = true
		if err := nodes.Exchange(ctx, conn); err != nil {
			return 0, 0, err
		}
		took := time.Since(begun)
		shortest, average = min(shortest, took), average+took/tripSamples
	}
	return shortest, max(average, shortest), nil
}
