package nodes

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/heliosdb/helios/internal/wait"
)

// A sleeper stops all queries of the driver while the program is idle, so that the servers can sleep. The set then
// has no connections, and its nodes are unknown, as before the first statement.
//
// Statements do not report to the sleeper. It reads the counters of the pools, and a statement that finds unknown
// nodes wakes it. The methods hold and wake may be called for a nil sleeper.
type sleeper struct {
	set     *Set
	after   time.Duration
	holders atomic.Int32  // connections outside the pools that depend on probes
	stirred atomic.Bool   // whether a statement has waited for a node since the last check
	sleeps  atomic.Uint64 // how often the nodes were forgotten
	alarm   chan struct{} // capacity 1; gets an element when asleep is cleared

	mu     sync.Mutex
	asleep bool      // guarded by mu
	wokeAt time.Time // guarded by mu; zero before the first sleep
}

// idleChecks is the number of checks in sleep_after.
const idleChecks = 4

// run alternates between probes and sleep until the set is closed.
func (z *sleeper) run() {
	for s := z.set; s.ended.Err() == nil; {
		var running sync.WaitGroup
		awake, stop := context.WithCancel(s.ended)
		running.Go(func() { s.watch(awake) })
		idle := z.awaitIdle()
		stop()
		running.Wait()
		if idle {
			z.fallAsleep()
			z.awaitUse()
		}
	}
}

// traffic returns the number of bytes that the pools have sent, and whether a connection is in use.
func (z *sleeper) traffic() (sent int64, inUse bool) {
	inUse = z.holders.Load() > 0
	for _, n := range z.set.All() {
		sent, inUse = sent+n.Counts().BytesSent, inUse || n.Conns().Busy > 0 || n.Running() > 0
	}
	return sent, inUse
}

// awaitIdle waits until the program was idle for sleep_after. It returns false if the set is closed before.
func (z *sleeper) awaitIdle() bool {
	for quiet, before := 0, int64(0); quiet < idleChecks; {
		if wait.For(z.set.ended, z.after/idleChecks) != nil {
			return false
		}
		sent, inUse := z.traffic()
		if quiet++; z.stirred.Swap(false) || inUse || sent != before {
			quiet, before = 0, sent
		}
	}
	return true
}

// fallAsleep voids all knowledge of the nodes. The probes have stopped.
func (z *sleeper) fallAsleep() {
	s := z.set
	s.cfg.Log.Info("program is idle: probes stop until the next statement", "sleep_after", z.after)
	z.mu.Lock()
	z.asleep = true // before the routes change, so that a statement that sees them also wakes the sleeper
	z.mu.Unlock()
	z.sleeps.Add(1)
	s.board.Forget()
	s.snapshot.Forget()
	for _, n := range s.All() {
		n.retire("")
		n.fitness.connected(time.Now())
		n.entrance.first = sync.Once{} // only probes use it
	}
}

// awaitUse returns when the probes are needed again, or the set is closed. A statement that has got its
// node just before the sleep does not call wake, so awaitUse also checks the pools.
func (z *sleeper) awaitUse() {
	for pause := z.set.probeInterval(); ; pause = max(pause, z.after) {
		select {
		case <-time.After(pause):
			if _, inUse := z.traffic(); inUse {
				z.wake()
			}
		case <-z.alarm:
			return
		case <-z.set.ended.Done():
			return
		}
	}
}

// wake starts the probes if they have stopped. It returns when it has last done so, or the zero time.
func (z *sleeper) wake() time.Time {
	if z == nil {
		return time.Time{}
	}
	z.stirred.Store(true)
	z.mu.Lock()
	defer z.mu.Unlock()
	if z.asleep {
		z.asleep, z.wokeAt = false, time.Now()
		z.alarm <- struct{}{}
	}
	return z.wokeAt
}

// hold keeps the probes running until release is called.
func (z *sleeper) hold() (release func()) {
	if z == nil {
		return func() {}
	}
	z.holders.Add(1)
	z.wake()
	return func() { z.holders.Add(-1) }
}
