package relay

import (
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/heliosdb/helios/wal"
)

const (
	// arrivalResolution is the resolution of arrival times.
	arrivalResolution = time.Millisecond
	// maxArrivals is how many arrival times are kept: 8 seconds of steady writing. For a subscriber
	// that is further behind, the lag is the age of the oldest arrival time.
	maxArrivals = 8192
)

// arrivals store when WAL arrived, to compute the age of a position. They are safe for
// concurrent use.
type arrivals struct {
	mu    sync.Mutex
	ring  []arrival // grows to maxArrivals, then wraps
	first int       // index of the oldest arrival once the ring is full
}

// An arrival has the end of the WAL that the relay had received at one time.
type arrival struct {
	at   wal.LSN
	when time.Time
}

// arrived records that WAL up to the given position has arrived.
func (m *arrivals) arrived(at wal.LSN, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := len(m.ring)
	if n > 0 {
		// Extend the last arrival if it is less than a millisecond old.
		last := &m.ring[(m.first+n-1)%n]
		if now.Sub(last.when) < arrivalResolution {
			last.at = at
			return
		}
	}
	if n < maxArrivals {
		m.ring = append(m.ring, arrival{at, now})
		return
	}
	m.ring[m.first] = arrival{at, now}
	m.first = (m.first + 1) % n
}

// age returns how long ago the first byte after the given position arrived; 0 if no such byte has
// arrived.
func (m *arrivals) age(at wal.LSN, now time.Time) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := len(m.ring)
	i := sort.Search(n, func(i int) bool { return m.ring[(m.first+i)%n].at > at })
	if i == n {
		return 0
	}
	return max(0, now.Sub(m.ring[(m.first+i)%n].when))
}

// truncate records that the WAL after the given position was dropped.
func (m *arrivals) truncate(at wal.LSN) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ring = append(slices.Clone(m.ring[m.first:]), m.ring[:m.first]...)
	m.first = 0
	for n := len(m.ring); n > 0 && m.ring[n-1].at > at; n = len(m.ring) {
		if n == 1 || m.ring[n-2].at < at {
			m.ring[n-1].at = at // the remaining bytes of this arrival arrived at the same time
			break
		}
		m.ring = m.ring[:n-1]
	}
}

// forget removes all arrivals. It is called when the buffer starts over at another position.
func (m *arrivals) forget() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ring, m.first = nil, 0
}
