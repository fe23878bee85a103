package pool

import (
	"context"
	"sync"
	"time"
)

// A watch interrupts reads and writes when the context of a call ends. It belongs to the holder of the
// connection.
type watch struct {
	stop        func() bool   // from context.AfterFunc; nil unless the watch is armed
	interrupt   func()        // made once, so that arm need not allocate it; nil before the first arm
	interrupted chan struct{} // gets an element when interrupt has set the socket's deadline
}

// longAgo is a deadline in the past.
var longAgo = time.Unix(1, 0)

// arm lets the end of ctx interrupt reads and writes, until disarm or arm is called.
func (c *Conn) arm(ctx context.Context) {
	c.disarm()
	if ctx.Done() == nil {
		return
	}
	w := &c.watch
	if w.interrupt == nil {
		w.interrupted = make(chan struct{}, 1)
		w.interrupt = func() {
			c.socket.SetDeadline(longAgo) //nolint:errcheck // a closed socket has no reader or writer
			w.interrupted <- struct{}{}
		}
	}
	w.stop = context.AfterFunc(ctx, w.interrupt)
}

// disarm undoes arm.
func (c *Conn) disarm() {
	if c.watch.stop != nil {
		c.stopWatch()
	}
}

// stopWatch ends an armed watch. If the context has ended, stopWatch waits for the interrupt. Without
// the wait, a late interrupt could end the next call.
func (c *Conn) stopWatch() {
	if !c.watch.stop() {
		<-c.watch.interrupted
		c.socket.SetDeadline(time.Time{}) //nolint:errcheck // a closed socket fails at its next use
	}
	c.watch.stop = nil
}

// A limit interrupts reads and writes when the time of [Conn.Limit] has passed.
//
// Every COMMIT has a limit, and hardly any reaches it. A deadline on the socket would start and stop a
// timer each time. The timer of a limit keeps running instead. When it fires, it checks the limit that
// is in force then. Times are durations since Conn.born.
type limit struct {
	cause error // the error of interrupted calls; nil without a limit; belongs to the holder

	mu     sync.Mutex
	end    time.Duration // guarded by mu; when the limit passes; 0 without a limit
	passed bool          // guarded by mu; whether the limit has set the socket's deadline
	timer  *time.Timer   // guarded by mu; nil before the first limit
	due    time.Duration // guarded by mu; when the timer fires; 0 if it does not run
}

// Limit sets a time limit for all following calls together. After the time d, they return an
// *[InterruptedError] with the given cause. A context with a timeout would do the same, but
// allocates nine objects. Unlimit removes the limit.
func (c *Conn) Limit(d time.Duration, cause error) {
	l := &c.limit
	l.cause = cause
	now := max(time.Since(c.born), 1) // the time 0 would mean no limit
	l.mu.Lock()
	defer l.mu.Unlock()
	c.unlimitLocked()
	l.end = now + max(d, 0)
	if firesInTime := now < l.due && l.due <= l.end; !firesInTime {
		c.checkLimitLocked(now)
	}
}

// Unlimit removes the limit that Limit has set.
func (c *Conn) Unlimit() {
	c.limit.cause = nil
	c.limit.mu.Lock()
	defer c.limit.mu.Unlock()
	c.unlimitLocked()
}

// unlimitLocked removes the limit, and the socket's deadline if the limit has passed.
func (c *Conn) unlimitLocked() {
	l := &c.limit
	if l.passed {
		c.socket.SetDeadline(time.Time{}) //nolint:errcheck // a closed socket fails at its next use
	}
	l.end, l.passed = 0, false
}

// checkLimit is called by the timer.
func (c *Conn) checkLimit() {
	c.limit.mu.Lock()
	defer c.limit.mu.Unlock()
	c.limit.due = 0
	c.checkLimitLocked(time.Since(c.born))
}

// checkLimitLocked interrupts reads and writes if the limit has passed. Otherwise it sets the timer to
// the end of the limit.
func (c *Conn) checkLimitLocked(now time.Duration) {
	switch l := &c.limit; {
	case l.end == 0 || c.broken.Load():
	case now >= l.end:
		l.passed = true
		c.socket.SetDeadline(longAgo) //nolint:errcheck // a closed socket has no reader or writer
	case l.timer == nil:
		l.timer, l.due = time.AfterFunc(l.end-now, c.checkLimit), l.end
	default:
		l.timer.Reset(l.end - now)
		l.due = l.end
	}
}

// stopTimer stops the timer, which would keep a closed connection in memory.
func (l *limit) stopTimer() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timer != nil {
		l.timer.Stop()
	}
}
