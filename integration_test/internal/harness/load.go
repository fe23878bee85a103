package harness

import (
	"math"
	"sync/atomic"
	"testing"
	"time"
)

const (
	// callsAfterAWait is the number of calls that still run at full speed after [Pace.Await]. A fault
	// that the test causes next must meet calls that are under way.
	callsAfterAWait = 200
	slowPause       = 20 * time.Millisecond
)

// A Pace slows down clients that make calls in a loop, unless the test waits for their calls. Otherwise
// they take all processor time while the test waits for a timeout or a promotion. The zero value is
// ready for concurrent use.
type Pace struct {
	fast atomic.Int64 // number of calls that need no pause
}

// Pause must be called by a client between two calls.
func (p *Pace) Pause() {
	if p.fast.Add(-1) < 0 {
		<-time.After(slowPause)
	}
}

// Await is like the function [Await], with the clients at full speed.
func (p *Pace) Await(t testing.TB, what string, ok func() bool) {
	t.Helper()
	p.fast.Store(math.MaxInt64)
	defer p.fast.Store(callsAfterAWait)
	Await(t, what, ok)
}
