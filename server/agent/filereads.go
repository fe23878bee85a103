package agent

import (
	"fmt"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/durable"
	"github.com/heliosdb/helios/server/internal/diskwatch"
)

// fileReads are the reads of the WAL that reports and assignments need. It is safe for concurrent use.
type fileReads struct {
	dataDir    string
	node       func() nodeState
	lease      func() time.Duration // its length
	promises   *promises
	background *sync.WaitGroup

	ofReports, ofMarks durable.Calls
}

// do calls read, and reports whether it has ended. A primary that has served waits for that only for a part of its
// lease, and not at all while an earlier call hangs. Otherwise a short stall of its disk would make it silent, and cause a
// failover. Even a read from the cache can wait for the disk, to record the time of the access (touch_atime in Linux).
func (r *fileReads) do(calls *durable.Calls, read func()) bool {
	node, limit := r.node(), r.lease()/4
	if !node.standing.served || node.facts.Recovery || limit == 0 {
		read()
		return true
	}
	if calls.Waiting() >= limit {
		return false
	}
	ended := make(chan error, 1)
	r.background.Go(func() { ended <- calls.Do(func() error { read(); return nil }) })
	select {
	case err := <-ended:
		return err == nil
	case <-time.After(limit):
		return false
	}
}

// checkDisks returns an error if calls of the agent wait for a disk that hangs. Further ones would only pile up.
func (r *fileReads) checkDisks() error {
	if max(r.ofReports.Waiting(), r.ofMarks.Waiting()) >= diskwatch.ShortestStall {
		return fmt.Errorf("agent: the disk of %s hangs", r.dataDir)
	}
	return r.promises.checkDisk()
}
