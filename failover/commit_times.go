package failover

import (
	"fmt"
	"slices"
	"time"

	"github.com/heliosdb/helios/wal"
)

// A CommitTime says that a primary had no commit after LSN at a certain time. It is for operators only.
type CommitTime struct {
	LSN       wal.LSN `json:"lsn"`
	UnixMilli int64   `json:"unix_ms"` // by the leader's clock; a number, so that a Watermark stays comparable
}

// commitTimes are the commit times of the last ready primary, ordered by position and by time.
type commitTimes []CommitTime

// maxCommitTimes limits the length of commitTimes. A longer list loses every second entry of its older half.
const maxCommitTimes = 1024

// with adds a report that has no commit after lsn.
func (c commitTimes) with(lsn wal.LSN, now time.Time) commitTimes {
	for len(c) > 0 && c[len(c)-1].LSN >= lsn {
		c = c[:len(c)-1]
	}
	if len(c) >= maxCommitTimes {
		older := len(c) / 2
		for i := range older / 2 {
			c[i] = c[2*i]
		}
		c = slices.Delete(c, older/2, older)
	}
	return append(c, CommitTime{LSN: lsn, UnixMilli: now.UnixMilli()})
}

// completeAt returns the last time at which WAL up to lsn had all commits of the last ready primary; zero if that is not known.
func (e *Engine) completeAt(lsn wal.LSN) CommitTime {
	var found CommitTime
	if w := e.state.Watermark; w.Written.Timeline == e.state.Timeline && w.Complete.LSN <= lsn {
		found = w.Complete
	}
	for _, t := range e.commitTimes {
		if t.LSN <= lsn && t.UnixMilli > found.UnixMilli {
			found = t
		}
	}
	return found
}

// oldestMissing returns the end of a warning about WAL that ends at lsn: how old the first commit after it is. The result is
// "" if that is not known.
func (e *Engine) oldestMissing(lsn wal.LSN) string {
	complete, failovers := e.completeAt(lsn), e.state.sinceReady()
	if complete == (CommitTime{}) || len(failovers) == 0 {
		return ""
	}
	since := time.UnixMilli(complete.UnixMilli)
	return fmt.Sprintf("; the oldest missing commit was made after %s UTC, at most %v before the failover began",
		since.UTC().Format(time.DateTime), max(0, failovers[0].At.Sub(since)).Round(100*time.Millisecond))
}
