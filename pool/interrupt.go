package pool

import (
	"context"
	"net"
	"sync"
	"time"
)

// A watch interrupts reads and writes when the context of a call ends. It belongs to the holder of the
// connection.
type watch struct {
	socket      net.Conn      // nil before the first arm
	stop        func() bool   // from context.AfterFunc; nil unless the watch is armed
	interrupt   func()        // made once, so that arm need not allocate it; nil before the first arm
	interrupted chan struct{} // gets an element when interrupt has set the socket's deadline
}

// longAgo is a deadline in the past.
var longAgo = time.Unix(1, 0)

// arm lets the end of ctx interrupt reads and writes of socket, until disarm or arm is called.
func (w *watch) arm(ctx context.Context, socket net.Conn) {
	w.disarm()
	if ctx.Done() == nil {
		return
	}
	if w.interrupt == nil {
		w.socket, w.interrupted = socket, make(chan struct{}, 1)
		w.interrupt = func() {
			w.socket.SetDeadline(longAgo) //nolint:errcheck // a closed socket has no reader or writer
			w.interrupted <- struct{}{}
		}
	}
	w.stop = context.AfterFunc(ctx, w.interrupt)
}

// disarm undoes arm.
func (w *watch) disarm() {
	if w.stop != nil {
		w.end()
	}
}

// end ends an armed watch. If the context has ended, it waits for the interrupt. Without
// the wait, a late interrupt could end the next call.
func (w *watch) end() {
	if !w.stop() {
		<-w.interrupted
		w.socket.SetDeadline(time.Time{}) //nolint:errcheck // a closed socket fails at its next use
	}
	w.stop = nil
}

// A limit interrupts reads and writes when the time of [Conn.Limit] has passed.
//
// Every COMMIT has a limit, and hardly any reaches it. A deadline on the socket would start and stop a
// timer each time. The timer of a limit keeps running instead. When it fires, it checks the limit that
// is in force then. Times are durations since born.
type limit struct {
	cause error // the error of interrupted calls; nil without a limit; belongs to the holder

	mu     sync.Mutex
	socket net.Conn      // guarded by mu; nil before the first limit
	born   time.Time     // guarded by mu; when the connection was made
	closed bool          // guarded by mu; whether stopTimer was called
	end    time.Duration // guarded by mu; when the limit passes; 0 without a limit
	passed bool          // guarded by mu; whether the limit has set the socket's deadline
	pid    uint32        // guarded by mu; for judge
	judge  Judge         // guarded by mu; nil unless it must agree before the limit passes
	pause  time.Duration // guarded by mu; the time until judge is asked again
	number uint64        // guarded by mu; changes with each limit
	timer  *time.Timer   // guarded by mu; nil before the first limit
	due    time.Duration // guarded by mu; when the timer fires; 0 if it does not run
}

// set lets the limit pass after the time d. judge may be nil.
func (l *limit) set(socket net.Conn, born time.Time, d time.Duration, cause error, judge Judge, pid uint32) {
	l.cause = cause
	now := max(time.Since(born), 1) // the time 0 would mean no limit
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removeLocked()
	l.socket, l.born, l.end = socket, born, now+max(d, 0)
	l.judge, l.pid, l.pause = judge, pid, d
	if firesInTime := now < l.due && l.due <= l.end; !firesInTime {
		l.checkLocked(now)
	}
}

// remove undoes set.
func (l *limit) remove() {
	l.cause = nil
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removeLocked()
}

// removeLocked removes the limit, and the socket's deadline if the limit has passed.
func (l *limit) removeLocked() {
	if l.passed {
		l.socket.SetDeadline(time.Time{}) //nolint:errcheck // a closed socket fails at its next use
	}
	l.end, l.passed, l.judge = 0, false, nil
	l.number++
}

// check is called by the timer.
func (l *limit) check() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.due = 0
	if l.judge != nil && !l.closed && time.Since(l.born) >= l.end {
		l.askJudgeLocked()
	}
	l.checkLocked(time.Since(l.born))
}

// longestJudgePause is the longest time between two queries to a Judge.
const longestJudgePause = time.Second

// askJudgeLocked postpones the limit unless its judge agrees. It releases the lock meanwhile.
func (l *limit) askJudgeLocked() {
	judge, pid, number := l.judge, l.pid, l.number
	l.mu.Unlock()
	stops := judge.MustStop(pid)
	l.mu.Lock()
	switch {
	case l.number != number:
	case stops:
		l.judge = nil
	default:
		l.end, l.pause = time.Since(l.born)+l.pause, min(2*l.pause, longestJudgePause)
	}
}

// checkLocked interrupts reads and writes if the limit has passed. Otherwise it sets the timer to
// the end of the limit.
func (l *limit) checkLocked(now time.Duration) {
	switch {
	case l.end == 0 || l.closed:
	case now >= l.end && l.judge == nil:
		l.passed = true
		l.socket.SetDeadline(longAgo) //nolint:errcheck // a closed socket has no reader or writer
	case l.timer == nil:
		l.timer, l.due = time.AfterFunc(l.end-now, l.check), l.end
	default:
		l.timer.Reset(l.end - now)
		l.due = l.end
	}
}

// stopTimer stops the timer, which would keep a closed connection in memory.
func (l *limit) stopTimer() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	if l.timer != nil {
		l.timer.Stop()
	}
}
