package relay

import (
	"time"

	"github.com/heliosdb/helios/wal"
)

// How long a record of type stranded is used after the subscriber's last request.
const (
	strandedFresh = 30 * time.Second // the subscriber still needs the WAL: a walreceiver asks every 5 s
	strandedKept  = time.Hour        // after this time the record is deleted
)

// stranded describes a subscriber that needs WAL that the source has removed.
type stranded struct {
	at          wal.LSN
	first, last time.Time // times of the subscriber's first and last request
}

// strand records that a subscriber needs WAL from the given position on, and that the source has
// removed this WAL.
func (r *Relay) strand(name string, at wal.LSN) {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stranded == nil {
		r.stranded = map[string]stranded{}
	}
	for other, s := range r.stranded {
		if now.Sub(s.last) > strandedKept {
			delete(r.stranded, other)
		}
	}
	s := r.stranded[name]
	if s.at != at || now.Sub(s.last) > strandedFresh {
		s = stranded{at: at, first: now}
	}
	s.last = now
	r.stranded[name] = s
}

// Stranded reports that a subscriber needs WAL that the source has removed. It returns the start of
// that WAL, and the time for which the subscriber has been asking for it. Both are 0 if the
// subscriber has not asked for removed WAL recently. Stranded is safe for concurrent use.
func (r *Relay) Stranded(name string) (at wal.LSN, long time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s, ok := r.stranded[name]
	if !ok || time.Since(s.last) > strandedFresh {
		return 0, 0
	}
	return s.at, s.last.Sub(s.first)
}
