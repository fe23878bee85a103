package speed

import (
	"sync/atomic"
	"time"
)

// Guesses learns whether global reads should be sent to a replica that is not known to have enough. The
// zero value expects that they should. Times are values of nodes.Set.Elapsed.
type Guesses struct {
	misses atomic.Int32 // moving average of such reads whose replica lacked a commit, in parts of allMissed
	pause  atomic.Int64 // between two trials while there are too many misses; 0 after a success
	nextAt atomic.Int64 // the earliest next trial
}

const (
	allMissed = 1 << 10
	// A guess costs the primary a position query, which is about half a small read. A hit saves it the read.
	mostMisses = allMissed / 2

	firstTrialPause, longestTrialPause = 100 * time.Millisecond, 800 * time.Millisecond
)

// Pay reports whether the next read should guess.
func (g *Guesses) Pay(now int64) bool {
	return g.misses.Load() <= mostMisses || now >= g.nextAt.Load()
}

// Note is called when a read guesses.
func (g *Guesses) Note(now int64) {
	if g.misses.Load() > mostMisses {
		pause := min(max(2*g.pause.Load(), int64(firstTrialPause)), int64(longestTrialPause))
		g.pause.Store(pause)
		g.nextAt.Store(now + pause)
	}
}

// NoteResult notes whether its replica has lacked a commit. After a success, the next trial may follow at once.
func (g *Guesses) NoteResult(missed bool) {
	const weight = 8
	switch misses := g.misses.Load(); {
	case missed:
		g.misses.Store(misses + (allMissed-misses)/weight)
	case misses >= weight:
		g.misses.Store(misses - misses/weight)
		g.pause.Store(0)
		g.nextAt.Store(0)
	}
}
