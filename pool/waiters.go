package pool

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// A waiter is one call of Acquire that waits for a connection. It leaves the line when it gets a
// connection or an error.
type waiter struct {
	answered chan struct{} // capacity 1; receives a value when conn or err is set
	conn     *Conn
	err      error

	queued     bool    // guarded by Pool.mu; the waiter is in the line
	number     uint64  // guarded by Pool.mu; place in the order of arrival
	prev, next *waiter // guarded by Pool.mu
}

// give passes a connection to the waiter. The slot of the connection must be busy.
func (w *waiter) give(c *Conn) {
	w.conn = c
	w.answered <- struct{}{}
}

// fail passes an error to the waiter.
func (w *waiter) fail(err error) {
	w.err = err
	w.answered <- struct{}{}
}

// A line contains the waiters in the order of their arrival, as a doubly linked list.
type line struct {
	head, tail *waiter
	length     int
	arrivals   uint64 // number of the last arrival
}

// push adds w at the end.
func (l *line) push(w *waiter) {
	l.arrivals++
	w.number, w.queued = l.arrivals, true
	w.prev, w.next = l.tail, nil
	if l.tail == nil {
		l.head = w
	} else {
		l.tail.next = w
	}
	l.tail = w
	l.length++
}

// remove removes w from any place in the line.
func (l *line) remove(w *waiter) {
	if w.prev == nil {
		l.head = w.next
	} else {
		w.prev.next = w.next
	}
	if w.next == nil {
		l.tail = w.prev
	} else {
		w.next.prev = w.prev
	}
	w.prev, w.next, w.queued = nil, nil, false
	l.length--
}

// wait waits for a free connection. It fails if ctx ends, if connecting fails, or if Fence is called.
func (p *Pool) wait(ctx context.Context) (*Conn, error) {
	if ctx.Err() != nil {
		return nil, p.interrupted(ctx)
	}
	w := p.newWaiter()
	start := time.Now()
	if err := p.enqueue(w); err != nil {
		return nil, err
	}
	select {
	case <-w.answered:
	case <-ctx.Done():
		if p.leave(w) {
			p.recycle(w, start)
			return nil, p.interrupted(ctx)
		}
		<-w.answered
		if w.conn != nil {
			p.Release(w.conn, nil)
			p.recycle(w, start)
			return nil, p.interrupted(ctx)
		}
	}
	c, err := w.conn, w.err
	p.recycle(w, start)
	return c, err
}

// enqueue adds w to the line. If a connection has become idle in the meantime, w gets it.
// Otherwise a connection attempt is started if the limits allow it.
func (p *Pool) enqueue(w *waiter) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return ErrClosed
	}
	p.line.push(w)
	p.waiting.Add(1)
	p.serveLocked()
	p.dialLocked()
	return nil
}

// leave removes w from the line. It returns false if w already has an answer.
func (p *Pool) leave(w *waiter) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !w.queued {
		return false
	}
	p.line.remove(w)
	p.waiting.Add(-1)
	return true
}

// popLocked removes and returns the waiter that has waited longest, or nil if there is none.
func (p *Pool) popLocked() *waiter {
	w := p.line.head
	if w != nil {
		p.line.remove(w)
		p.waiting.Add(-1)
	}
	return w
}

// serveLocked gives idle connections to waiters.
func (p *Pool) serveLocked() {
	for p.line.length > 0 {
		c := p.scan()
		if c == nil {
			return
		}
		p.popLocked().give(c)
	}
}

// handOver gives a busy connection to the waiter who has waited longest. It returns false if no
// session is waiting.
func (p *Pool) handOver(c *Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := p.popLocked()
	if w == nil {
		return false
	}
	p.slots()[c.slot].word.Add(oneUse)
	w.give(c)
	return true
}

// newWaiter returns a waiter, a used one if possible.
func (p *Pool) newWaiter() *waiter {
	if w, ok := p.waiters.Get().(*waiter); ok {
		return w
	}
	return &waiter{answered: make(chan struct{}, 1)}
}

// recycle counts how long w waited and keeps it for reuse.
func (p *Pool) recycle(w *waiter, start time.Time) {
	waited := time.Since(start)
	w.conn, w.err = nil, nil
	p.mu.Lock()
	p.counts.waits++
	p.counts.waitTime += waited
	p.mu.Unlock()
	p.waiters.Put(w)
}

// interrupted counts a ctx that ended before a connection was free, and returns its error.
func (p *Pool) interrupted(ctx context.Context) error {
	p.mu.Lock()
	p.counts.canceled++
	p.mu.Unlock()
	err, cause := ctx.Err(), context.Cause(ctx)
	if errors.Is(cause, err) {
		return fmt.Errorf("helios: node %s: no free connection: %w", p.cfg.Name, cause)
	}
	return fmt.Errorf("helios: node %s: no free connection: %w (%w)", p.cfg.Name, cause, err)
}
