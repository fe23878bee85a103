package failover

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/heliosdb/helios/wal"
)

func TestCommitTimesStayFewAndKeepBothEnds(t *testing.T) {
	const reports = 100 * maxCommitTimes
	var c commitTimes
	for i := range int64(reports) {
		c = c.with(wal.LSN(i+1), time.UnixMilli(i))
	}
	ordered := slices.IsSortedFunc(c, func(a, b CommitTime) int { return cmp.Compare(a.LSN, b.LSN) })
	if len(c) > maxCommitTimes || !ordered || c[0].LSN != 1 || c[len(c)-1].LSN != reports {
		t.Errorf("%d times from %s to %s, ordered: %v; want at most %d ordered ones with the first and the last report",
			len(c), c[0].LSN, c[len(c)-1].LSN, ordered, maxCommitTimes)
	}
}
