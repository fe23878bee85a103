package pool

// Retire closes the connections of a user: idle ones at once, the others when they are released. The
// user "" means all connections, including those that are being made.
func (p *Pool) Retire(user string) {
	for i := range p.slots[:p.used.Load()] {
		s := &p.slots[i]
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

// Detach frees the slot of a lent connection, which then no longer belongs to the pool. The caller must close it.
func (p *Pool) Detach(c *Conn) {
	s := p.slotOf(c)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.freeLocked(s, busy)
	p.dialLocked()
}
