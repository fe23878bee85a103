package pool

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// ErrClosed is returned by a closed pool. Sessions that wait for a connection or hold one when the
// pool closes get this error too.
var ErrClosed = errors.New("helios: connection pool is closed")

// Config is the configuration of a pool.
type Config struct {
	Name string // node as named in the topology, for errors

	// Dial makes one new, authenticated connection. Its context ends after DialTimeout, or with
	// Fence or Close. Dial must then return soon. The context belongs to the pool: it has no
	// values, and does not end with the context of an Acquire.
	Dial        func(context.Context) (*Conn, error)
	DialTimeout time.Duration // time limit for Dial; 0: no limit

	MaxConns int // maximum number of connections, including those being made or reset; 1 if less than 1
	MaxDials int // maximum number of connections being made at once; 1 if less than 1
	MinConns int // number of connections that are kept open in the background after the first Warm

	MinIdleConns int           // like MinConns, but counts only idle connections
	CheckPeriod  time.Duration // longest time between two checks of these limits and those below; 0: the pool chooses it

	// Clean resets a connection that was released with ReleaseDirty, so that another session can
	// use it. If it fails, the connection is closed. If Clean is nil, all such connections are
	// closed.
	Clean        func(context.Context, *Conn) error
	CleanTimeout time.Duration // time limit for Clean; 0: no limit

	MaxIdle     time.Duration // an unused connection is closed soon after this time; 0: never
	MaxLifetime time.Duration // a connection is closed at 90 to 100 % of this age; 0: never
	Jitter      time.Duration // if set, a connection is closed at a random time between MaxLifetime and MaxLifetime + Jitter
}

// Pool lends the connections to one node. It is safe for concurrent use.
//
// Each connection has a slot. With one compare-and-swap, a session takes the slot that it used
// last, and so finds its prepared statements again. A session takes the lock only if it must wait,
// because no connection is idle.
type Pool struct {
	cfg Config

	made    atomic.Pointer[[]*slot] // the slots that were needed so far; written with mu held
	waiting atomic.Int32            // number of waiters; written with mu held

	_ [64]byte // separates the fields above, which are read often, from those that change often

	mu      sync.Mutex
	closed  bool        // guarded by mu
	warm    bool        // guarded by mu; MinConns connections should be open
	epoch   uint64      // guarded by mu; number of calls of Fence
	line    line        // guarded by mu; the waiters, longest wait first
	taken   int         // guarded by mu; number of slots that are not empty
	dialing int         // guarded by mu; number of connection attempts
	givenUp int         // guarded by mu; number of those attempts that a Fence has cancelled
	timer   *time.Timer // guarded by mu; for the next sweep; nil if there is none
	refill  refill      // guarded by mu
	pause   *time.Timer // guarded by mu; set while no connections are made because the server accepts no more
	counts  counts      // guarded by mu

	waiters sync.Pool      // unused *waiter values
	running sync.WaitGroup // all goroutines of the pool; they are started only with mu held, and not after closed is set
}

// New returns a pool without connections. The first Acquire or Warm makes one.
func New(cfg Config) *Pool {
	cfg.MaxConns = max(cfg.MaxConns, 1)
	cfg.MaxDials = max(cfg.MaxDials, 1)
	cfg.MinConns = min(max(cfg.MinConns, 0), cfg.MaxConns)
	p := &Pool{cfg: cfg}
	p.made.Store(new([]*slot))
	return p
}

// Hint remembers which connection a session used last. The zero Hint has none. It belongs to the
// session and is not safe for concurrent use.
type Hint struct {
	slot int32 // index + 1
}

// Acquire lends a connection: the session's last one if it is idle, else another idle one, else
// the first one that is released or made. hint may be nil.
//
// The error is a *[DialError], ErrClosed, or the cause of a Fence. If ctx has ended, it wraps
// both ctx.Err and the cause. An idle connection is lent even if ctx has already ended.
func (p *Pool) Acquire(ctx context.Context, hint *Hint) (*Conn, error) {
	for {
		c := p.takeIdle(hint)
		if c == nil {
			var err error
			if c, err = p.wait(ctx); err != nil {
				return nil, err
			}
		}
		if c.Usable() {
			return c, nil
		}
		p.Discard(c)
	}
}

// TryAcquire lends an idle connection. It returns nil if there is none, or if sessions wait.
func (p *Pool) TryAcquire() *Conn {
	for {
		c := p.takeIdle(nil)
		if c == nil || c.Usable() {
			return c
		}
		p.Discard(c)
	}
}

// TryReacquire lends c if it is idle, and reports whether it has done so. c must have been a connection of this pool.
func (p *Pool) TryReacquire(c *Conn) bool {
	s := p.slots()[c.slot]
	if !s.take() {
		return false
	}
	switch found := s.conn.Load(); {
	case !found.Usable():
		p.Discard(found)
	case found != c:
		p.Release(found, nil)
	default:
		return true
	}
	return false
}

// Has reports whether c is a connection of this pool.
func (p *Pool) Has(c *Conn) bool {
	all := p.slots()
	return int(c.slot) < len(all) && all[c.slot].conn.Load() == c
}

// Release gives a connection back to the pool. The connection's method Clean must return true. If
// hint is not nil, it remembers the connection. An aborted or expired connection is discarded. The
// caller must not use the connection any more.
func (p *Pool) Release(c *Conn, hint *Hint) {
	s := p.slotOf(c)
	if c.broken.Load() || s.retired.Load() {
		p.Discard(c)
		return
	}
	if hint != nil && hint.slot != c.slot+1 { // hints of several sessions share a cache line, so store only a change
		hint.slot = c.slot + 1
	}
	if p.waiting.Load() > 0 && p.handOver(c) {
		return
	}
	s.change(busy, idle)
	p.afterIdle(s)
}

// afterIdle repeats two checks after s has become idle. A new waiter may not have seen the idle
// slot, and a Fence or Retire may have seen the slot as busy.
func (p *Pool) afterIdle(s *slot) {
	if p.waiting.Load() > 0 {
		p.mu.Lock()
		p.serveLocked()
		p.mu.Unlock()
	}
	if c := s.conn.Load(); c != nil && (c.broken.Load() || s.retired.Load()) && s.take() {
		p.Release(s.conn.Load(), nil)
	}
}

// ReleaseDirty gives a connection back that the pool must reset. It does not wait for the reset.
// The slot stays taken until the connection is reset or closed.
func (p *Pool) ReleaseDirty(c *Conn) {
	s := p.slotOf(c)
	p.mu.Lock()
	if p.closed || p.cfg.Clean == nil || c.broken.Load() {
		p.mu.Unlock()
		p.Discard(c)
		return
	}
	s.change(busy, cleaning)
	// The context is the pool's own, because the session's may have ended.
	ctx, cancel := context.WithCancelCause(context.Background())
	s.stop = cancel
	p.running.Go(func() { p.clean(ctx, c) })
	p.mu.Unlock()
}

// clean resets c for the next session, or closes it.
func (p *Pool) clean(ctx context.Context, c *Conn) {
	ctx, cancel := withTimeout(ctx, p.cfg.CleanTimeout, "session not reset")
	err := p.cfg.Clean(ctx, c)
	cancel()

	s := p.slotOf(c)
	p.mu.Lock()
	s.stop(nil)
	s.stop = nil
	s.change(cleaning, busy)
	if err == nil {
		p.counts.cleaned++
	}
	p.mu.Unlock()
	if err != nil {
		p.Discard(c)
		return
	}
	p.Release(c, nil)
}

// withTimeout adds a time limit to ctx; 0 is no limit. The timeout error begins with the text in
// what.
func withTimeout(ctx context.Context, d time.Duration, what string) (context.Context, context.CancelFunc) {
	if d <= 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeoutCause(ctx, d, &timeoutError{what, d})
}

// A timeoutError means that one of the pool's time limits has passed. It wraps
// context.DeadlineExceeded.
type timeoutError struct {
	what string
	d    time.Duration
}

func (e *timeoutError) Error() string { return fmt.Sprintf("%s within %v", e.what, e.d) }
func (e *timeoutError) Unwrap() error { return context.DeadlineExceeded }

// Discard closes a connection and frees its slot. The caller must not use the connection any
// more.
func (p *Pool) Discard(c *Conn) {
	s := p.slotOf(c)
	c.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.counts.discarded++
	if s.old {
		p.counts.expired++
	}
	p.freeLocked(s, busy)
	p.dialLocked()
}

// freeLocked empties a slot. It panics if the slot is not in the expected state.
func (p *Pool) freeLocked(s *slot, from uint64) {
	s.conn.Store(nil)
	s.retired.Store(false)
	s.old = false
	s.change(from, empty)
	p.taken--
}

// Fence closes every connection at once, including those in use: readers get an error that wraps
// cause. Waiting sessions get cause, and connection attempts are cancelled. The pool can still be
// used: a later Acquire makes a new connection. MinConns counts again after the next Warm.
func (p *Pool) Fence(cause error) {
	p.mu.Lock()
	p.fenceLocked(cause)
	p.mu.Unlock()
	p.abort(cause)
}

// fenceLocked returns cause to all waiters, and cancels connection attempts and resets.
func (p *Pool) fenceLocked(cause error) {
	p.epoch++
	p.givenUp = p.dialing
	p.warm = false
	for w := p.popLocked(); w != nil; w = p.popLocked() {
		w.fail(cause)
	}
	for _, s := range p.slots() {
		if stop := s.stop; stop != nil {
			stop(cause)
		}
	}
}

// abort closes the sockets of all connections. Idle ones are discarded at once, the others when
// they are released.
func (p *Pool) abort(cause error) {
	for _, s := range p.slots() {
		if c := s.conn.Load(); c != nil {
			c.Abort(cause)
		}
	}
	for _, s := range p.slots() {
		if s.take() {
			p.Release(s.conn.Load(), nil) // keeps the connection only if it was made after the Fence
		}
	}
}

// Close closes every connection, including those in use. Waiting sessions and later calls of
// Acquire get ErrClosed. All goroutines of the pool have ended when it returns.
func (p *Pool) Close() error {
	p.mu.Lock()
	p.closed = true
	if p.timer != nil {
		p.timer.Stop()
		p.timer = nil
	}
	if p.pause != nil {
		p.pause.Stop()
	}
	p.fenceLocked(ErrClosed)
	p.mu.Unlock()
	for c := p.scan(); c != nil; c = p.scan() {
		p.Discard(c) // sends Terminate to the server
	}
	p.abort(ErrClosed)
	p.running.Wait()
	return nil
}
