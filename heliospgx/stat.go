package heliospgx

import "time"

// Stat describes the connections to all nodes together, at one moment. Most methods have the same
// names and meanings as in pgxpool.Stat. For the values of each node, use [helios.Cluster.Status].
type Stat struct {
	acquired                                int64
	waits                                   int64
	waitTime                                time.Duration
	canceled, expired, unused               int64
	dialed                                  int64
	idle, busy, constructing, total, atMost int32
}

// Stat returns the current numbers.
func (p *Pool) Stat() *Stat {
	s := new(Stat)
	for _, node := range p.status().Nodes {
		c := &node.Conns
		s.acquired += int64(c.Acquired)
		s.waits += int64(c.Waits)
		s.waitTime += c.WaitTime
		s.dialed += int64(c.Dialed)
		s.canceled += int64(c.Canceled)
		s.expired += int64(c.Expired)
		s.unused += int64(c.Unused)
		s.idle += int32(c.Idle)
		s.busy += int32(c.Busy + c.Cleaning)
		s.constructing += int32(c.Dialing)
		s.total += int32(c.Open + c.Dialing)
		s.atMost += int32(c.Max)
	}
	return s
}

// AcquireCount returns how often a statement has got a connection to a node.
func (s *Stat) AcquireCount() int64 { return s.acquired }

// EmptyAcquireCount returns how often a statement had to wait for a connection.
func (s *Stat) EmptyAcquireCount() int64 { return s.waits }

// EmptyAcquireWaitTime returns the total time of these waits.
func (s *Stat) EmptyAcquireWaitTime() time.Duration { return s.waitTime }

// AcquireDuration returns the same as EmptyAcquireWaitTime. The driver does not measure how long it takes to get
// an idle connection.
func (s *Stat) AcquireDuration() time.Duration { return s.waitTime }

// CanceledAcquireCount returns how often the context of a statement ended before there was a connection.
func (s *Stat) CanceledAcquireCount() int64 { return s.canceled }

// MaxLifetimeDestroyCount returns the number of connections that were closed because of pool_max_conn_lifetime.
func (s *Stat) MaxLifetimeDestroyCount() int64 { return s.expired }

// MaxIdleDestroyCount returns the number of connections that were closed because of pool_max_conn_idle_time.
func (s *Stat) MaxIdleDestroyCount() int64 { return s.unused }

// NewConnsCount returns the number of connections that were made.
func (s *Stat) NewConnsCount() int64 { return s.dialed }

// AcquiredConns returns the number of connections in use, including those that are being reset.
func (s *Stat) AcquiredConns() int32 { return s.busy }

// IdleConns returns the number of idle connections.
func (s *Stat) IdleConns() int32 { return s.idle }

// ConstructingConns returns the number of connections that are being made.
func (s *Stat) ConstructingConns() int32 { return s.constructing }

// TotalConns returns the number of all connections.
func (s *Stat) TotalConns() int32 { return s.total }

// MaxConns returns the maximum number of connections: pool_max_conns for each node.
func (s *Stat) MaxConns() int32 { return s.atMost }
