package pool

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/wait"
)

// A DialError is returned if no connection to a node could be made. No part of a statement was
// sent.
type DialError struct {
	Node string // as named in the topology
	Err  error
}

// Error returns the text, such as
// "helios: node db1:5432: cannot connect: connection refused".
func (e *DialError) Error() string {
	text := strings.Join(strings.Fields(e.Err.Error()), " ") // pgx returns several lines
	if hook, ok := errors.AsType[hookError](e.Err); ok {     // an error of the network in it is not about the node
		text = strings.Join(strings.Fields(hook.Error()), " ")
	} else if op, ok := errors.AsType[*net.OpError](e.Err); ok {
		text = op.Error()
	} else if refused, ok := errors.AsType[*pgconn.PgError](e.Err); ok {
		text = refused.Error()
	} else if lookup, ok := errors.AsType[*net.DNSError](e.Err); ok {
		text = lookup.Error()
	}
	return "helios: node " + e.Node + ": cannot connect: " + text
}

// A hookError is an error of a function of the application that Config.Dial has called.
type hookError interface {
	error
	FromHook()
}

// Unwrap returns the error of Dial.
func (e *DialError) Unwrap() error { return e.Err }

// errStillborn is returned if a connection ended before its first use.
var errStillborn = errors.New("the server ended the new connection at once")

// Warm opens connections in the background until there are MinConns, and keeps that many open
// until the next Fence. It does not wait for them.
func (p *Pool) Warm() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.warm = (p.cfg.MinConns > 0 || p.cfg.MinIdleConns > 0) && !p.closed
	p.refill = refill{}
	p.dialLocked()
	p.armLocked()
}

// dialLocked starts as many connection attempts as the waiters and MinConns need, within the
// limits. Call it when the waiters, MinConns or the limits have changed.
func (p *Pool) dialLocked() {
	if p.closed || (p.pause != nil && p.taken > p.dialing) { // during a pause, waiters get one of the open connections
		return
	}
	need := p.line.length - (p.dialing - p.givenUp)
	if p.warm && !time.Now().Before(p.refill.after) {
		if p.cfg.MinIdleConns > 0 {
			need += max(p.cfg.MinIdleConns-p.idleConns(), 0)
		}
		need = max(need, p.cfg.MinConns-p.taken)
	}
	for range min(need, p.cfg.MaxDials-p.dialing, p.cfg.MaxConns-p.taken) {
		p.startLocked()
	}
}

// startLocked starts one connection attempt. If the attempt fails, all sessions that were waiting
// when it began get the error. If each session made its own attempt, the timeouts of an unreachable
// node would add up.
func (p *Pool) startLocked() {
	d := dial{slot: p.reserveLocked(), epoch: p.epoch, last: p.line.arrivals}
	p.dialing++
	// The context is the pool's own, so that a waiter who gives up does not cancel the attempt
	// that others wait for.
	ctx, cancel := context.WithCancelCause(context.Background())
	p.slots()[d.slot].stop = cancel
	p.running.Go(func() {
		d.conn, d.err = p.connect(ctx)
		p.dialed(d)
	})
}

// dial is one attempt to make a connection.
type dial struct {
	slot  int
	epoch uint64 // the pool's epoch when the attempt began
	last  uint64 // number of the last waiter who had arrived when the attempt began
	conn  *Conn
	err   error
}

// connect makes one connection and checks that it is usable.
func (p *Pool) connect(ctx context.Context) (*Conn, error) {
	ctx, cancel := withTimeout(ctx, p.cfg.DialTimeout, "no connection")
	defer cancel()
	c, err := p.cfg.Dial(ctx)
	switch {
	case err == nil && c.Usable():
		return c, nil
	case err == nil:
		c.Close()
		err = errStillborn
	case ctx.Err() != nil && !errors.Is(err, context.Cause(ctx)):
		err = fmt.Errorf("%w: %w", context.Cause(ctx), err)
	}
	return nil, &DialError{Node: p.cfg.Name, Err: err}
}

// dialed handles the result of a connection attempt.
func (p *Pool) dialed(d dial) {
	if !p.settle(d) {
		d.conn.Close()
	}
}

// settle ends a connection attempt. The connection goes to the session that has waited longest.
// An error goes to all sessions that were waiting when the attempt began. settle returns false
// if the connection is not needed any more.
func (p *Pool) settle(d dial) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.armLocked()
	s := p.slots()[d.slot]
	s.stop(nil)
	s.stop = nil
	p.dialing--
	if d.epoch != p.epoch { // a Fence has already returned its cause to the sessions that were waiting
		p.givenUp--
		p.freeLocked(s, dialing)
		p.dialLocked()
		return d.err != nil
	}
	if d.err != nil {
		p.freeLocked(s, dialing)
		p.counts.dialErrors++
		p.refill.failed()
		if NoRoom(d.err) && p.taken > p.dialing {
			p.waitForRoomLocked(d)
			return true
		}
		p.failLocked(d.last, d.err)
		if p.line.length > 0 { // without waiting sessions, the next sweep tries again for MinConns
			p.dialLocked()
		}
		return true
	}
	if s.retired.Load() { // the connection may have the settings from before a Retire
		p.freeLocked(s, dialing)
		p.dialLocked()
		return false
	}
	p.refill = refill{}
	p.placeLocked(s, d)
	p.dialLocked()
	return true
}

// A refill limits the attempts to reach MinConns after failures. A server may refuse connections
// for long, for example after a change of the password.
type refill struct {
	after    time.Time
	failures int
}

// failed notes a failed attempt.
func (r *refill) failed() {
	r.after = time.Now().Add(wait.Backoff{First: refillSweep, Longest: longestSweep}.After(r.failures))
	r.failures++
}

// failLocked returns err to all waiters whose number is not above last.
func (p *Pool) failLocked(last uint64, err error) {
	for p.line.length > 0 && p.line.head.number <= last {
		p.popLocked().fail(err)
	}
}

// lifetime returns the age at which a new connection expires. It is random, so that connections that
// were made together do not expire together.
func (p *Pool) lifetime() time.Duration {
	if p.cfg.Jitter > 0 {
		return p.cfg.MaxLifetime + rand.N(p.cfg.Jitter+1)
	}
	return p.cfg.MaxLifetime - rand.N(p.cfg.MaxLifetime/10+1)
}

// placeLocked stores a new connection in its slot. The connection goes to the first waiter, or
// becomes idle.
func (p *Pool) placeLocked(s *slot, d dial) {
	now := time.Now()
	d.conn.slot, d.conn.epoch = int32(d.slot), d.epoch
	s.conn.Store(d.conn)
	s.expires = time.Time{}
	if p.cfg.MaxLifetime > 0 {
		s.expires = now.Add(p.lifetime())
	}
	s.seenWord, s.seenAt = s.word.Load(), now
	p.counts.dialed++
	if w := p.popLocked(); w != nil {
		s.change(dialing, busy)
		s.word.Add(oneUse)
		w.give(d.conn)
		return
	}
	s.change(dialing, idle)
}
