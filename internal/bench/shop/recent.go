package shop

import (
	"sync"
	"time"
)

// A table is one that a request writes, or one that it reads and that requests other than checkouts write.
type table int

const (
	// anyTable is written by checkouts: they read in a transaction that writes, so all later reads must see them.
	anyTable table = iota
	cartsTable
	eventsTable
	usersTable
	tableCount
)

// writeTimes has the time of the last acknowledged write of each table.
type writeTimes [tableCount]time.Time

// replayed reports whether a replica with that lag can have all writes that a read of t must see at the time now.
func (w *writeTimes) replayed(t table, now time.Time, lag time.Duration) bool {
	return now.Sub(w[t]) >= lag && now.Sub(w[anyTable]) >= lag
}

// recentWrites has the writes that the reads of a user must see. It is safe for concurrent use.
type recentWrites struct {
	mu    sync.Mutex
	times writeTimes // guarded by mu
}

func (r *recentWrites) now() writeTimes {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.times
}

func (r *recentWrites) add(t table) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.times[t] = time.Now()
}
