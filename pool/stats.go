package pool

import "time"

// Stats describes a pool. The numbers of connections are read one slot after another, so that
// they may not fit together exactly. The counters only grow.
type Stats struct {
	Max      int // maximum number of connections
	Open     int // connections that are idle, busy or being reset
	Idle     int // available connections
	Busy     int // lent connections
	Cleaning int // connections being reset
	Dialing  int // connections being made
	Waiting  int // sessions waiting for a connection

	Acquired   uint64        // how often a connection was lent
	Waits      uint64        // how often a session had to wait for a connection
	WaitTime   time.Duration // total time of these waits
	Dialed     uint64        // connections made
	DialErrors uint64        // failed connection attempts, without those that a Fence cancelled
	Cleaned    uint64        // connections reset for another session
	Discarded  uint64        // connections closed, for any reason
	Expired    uint64        // connections closed because of MaxLifetime
	Unused     uint64        // connections closed because of MaxIdle
	Canceled   uint64        // waits for a connection that ended with their context
}

// counts contains the counters that need the lock.
type counts struct {
	waits, dialed, dialErrors, cleaned, discarded uint64
	expired, unused, canceled                     uint64
	waitTime                                      time.Duration
}

// Stats returns the current state of the pool.
func (p *Pool) Stats() Stats {
	p.mu.Lock()
	defer p.mu.Unlock()
	st := Stats{
		Max:        p.cfg.MaxConns,
		Waiting:    p.line.length,
		Waits:      p.counts.waits,
		WaitTime:   p.counts.waitTime,
		Dialed:     p.counts.dialed,
		DialErrors: p.counts.dialErrors,
		Cleaned:    p.counts.cleaned,
		Discarded:  p.counts.discarded,
		Expired:    p.counts.expired,
		Unused:     p.counts.unused,
		Canceled:   p.counts.canceled,
	}
	for _, s := range p.slots() {
		word := s.word.Load()
		st.Acquired += word / oneUse
		switch word & stateMask {
		case dialing:
			st.Dialing++
		case idle:
			st.Idle++
		case busy:
			st.Busy++
		case cleaning:
			st.Cleaning++
		}
	}
	st.Open = st.Idle + st.Busy + st.Cleaning
	return st
}
