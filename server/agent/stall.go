package agent

import (
	"fmt"
	"strings"
	"time"

	"github.com/heliosdb/helios/wal"
)

// stallLimit is how long the standbys may confirm nothing before commits count as stalled. Standbys
// need less time to connect to a new primary.
const stallLimit = 2 * time.Second

// A stallDetector decides whether commits wait for standbys that do not confirm them.
type stallDetector struct {
	waits   bool
	since   time.Duration // when the standbys last confirmed more WAL
	flushed wal.LSN       // the highest position that enough standbys have confirmed
}

// update records the end of the WAL, and how much of it enough standbys have: 0 if too few are
// connected. It reports whether commits are stalled. Standbys that are only slow do not stall them.
func (s *stallDetector) update(head, flushed wal.LSN, now time.Duration) bool {
	if !s.waits || flushed > s.flushed {
		s.since = now
	}
	s.waits, s.flushed = flushed < head, max(s.flushed, flushed)
	return s.waits && now-s.since >= stallLimit
}

// checkStall records whether commits of the primary wait for lack of standbys.
func (ck *checks) checkStall(s *stallDetector) {
	why := ""
	if set, standbys := ck.gate.state().Set, ck.relay.Replicator(); set.K <= 0 || ck.gate.primaryEpoch() == 0 {
		*s = stallDetector{}
	} else if s.update(standbys.Position().LSN, standbys.Quorum(set.K, set.Members).Flush, ck.clock()) {
		why = fmt.Sprintf("commits wait for %d of the standbys (%s), but too few of them receive WAL", set.K, strings.Join(set.Members, ", "))
	}
	ck.change(func(c *condition) bool {
		news := c.stalled != why
		c.stalled = why
		return news
	})
}
