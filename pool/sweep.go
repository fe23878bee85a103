package pool

import "time"

// Limits for the time between two sweeps.
const (
	shortestSweep = 10 * time.Millisecond
	longestSweep  = 30 * time.Second
	refillSweep   = time.Second // while MinConns is set; the time grows after failed attempts
)

// armLocked starts a timer for the next sweep, if one is needed. So connections can expire
// without a permanent goroutine, and statements do not need the clock.
func (p *Pool) armLocked() {
	ages := p.taken > 0 && (p.cfg.MaxIdle > 0 || p.cfg.MaxLifetime > 0)
	if p.closed || p.timer != nil || (!ages && !p.warm) {
		return
	}
	p.timer = time.AfterFunc(p.sweepEvery(), p.startSweep)
}

// sweepEvery returns the time between two sweeps, a fraction of the configured times.
func (p *Pool) sweepEvery() time.Duration {
	d := longestSweep
	if p.cfg.MaxIdle > 0 {
		d = min(d, p.cfg.MaxIdle/4)
	}
	if p.cfg.MaxLifetime > 0 {
		d = min(d, p.cfg.MaxLifetime/20)
	}
	if p.cfg.MinConns > 0 || p.cfg.MinIdleConns > 0 {
		d = min(d, refillSweep)
	}
	if p.cfg.CheckPeriod > 0 {
		d = min(d, p.cfg.CheckPeriod)
	}
	return max(d, shortestSweep)
}

// startSweep runs sweep in a goroutine, unless the pool is closed.
func (p *Pool) startSweep() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timer = nil
	if !p.closed {
		p.running.Go(p.sweep)
	}
}

// sweep closes connections that are too old or unused for too long, and opens new ones up to
// MinConns.
func (p *Pool) sweep() {
	now := time.Now()
	for _, s := range p.slots() {
		if c := p.expire(s, now); c != nil {
			p.Discard(c)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dialLocked()
	p.armLocked()
}

// expire checks whether the connection of a slot must be closed now. If so, it takes the slot and
// returns the connection. A lent connection is closed when it is released.
func (p *Pool) expire(s *slot, now time.Time) *Conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.conn.Load() == nil {
		return nil
	}
	old := !s.expires.IsZero() && !now.Before(s.expires)
	unused := p.unusedLocked(s, now)
	if old {
		s.old = true
		s.retired.Store(true)
	}
	if (old || unused) && s.take() {
		if !old {
			p.counts.unused++
		}
		return s.conn.Load()
	}
	return nil
}

// unusedLocked reports whether the slot has been idle for MaxIdle and is not needed for MinConns.
// Every use changes the slot's field word. unusedLocked compares the field with its value at the
// last sweep, so that sessions do not need the clock.
func (p *Pool) unusedLocked(s *slot, now time.Time) bool {
	word := s.word.Load()
	if word != s.seenWord || word&stateMask != idle {
		s.seenWord, s.seenAt = word, now
		return false
	}
	if p.cfg.MaxIdle <= 0 || (p.warm && (p.taken <= p.cfg.MinConns || (p.cfg.MinIdleConns > 0 && p.idleConns() <= p.cfg.MinIdleConns))) {
		return false
	}
	return now.Sub(s.seenAt) >= p.cfg.MaxIdle
}
