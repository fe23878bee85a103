package agent

import (
	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/internal/lastcommit"
	"github.com/heliosdb/helios/wal"
)

// flushedBy returns the primary that a report describes, and the end of its flushed WAL. Both are zero for a standby.
func (w *walFiles) flushedBy(r failover.Report) (lastcommit.Server, wal.LSN) {
	if !r.Primary {
		return lastcommit.Server{}, 0
	}
	return lastcommit.Server{Dir: w.dir(), SegmentSize: w.segmentSize(), Timeline: r.Timeline, Started: r.StartedAt.UnixMicro()}, r.LSN
}
