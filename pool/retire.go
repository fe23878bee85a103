package pool

import "slices"

// Retire closes the connections of a user: idle ones at once, the others when they are released. The
// user "" means all connections, including those that are being made.
func (p *Pool) Retire(user string) {
	for _, s := range p.slots() {
		p.mu.Lock()
		c := s.conn.Load()
		meant := s.state() != empty && (user == "" || (c != nil && c.user == user))
		if meant {
			s.retired.Store(true)
		}
		taken := meant && s.take()
		p.mu.Unlock()
		if taken {
			p.Discard(c)
		}
	}
}

// Trim closes idle connections until the pool has at most n, or MinConns. It reports whether it has got there.
func (p *Pool) Trim(n int) bool {
	surplus := func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.taken > max(n, p.cfg.MinConns, p.cfg.MinIdleConns)
	}
	for _, s := range slices.Backward(p.slots()) {
		if surplus() && s.take() {
			p.Discard(s.conn.Load())
		}
	}
	return !surplus()
}

// Detach frees the slot of a lent connection, which then no longer belongs to the pool. The caller must close it.
func (p *Pool) Detach(c *Conn) {
	s := p.slotOf(c)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.freeLocked(s, busy)
	p.dialLocked()
}
