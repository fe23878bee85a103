package failover

import (
	"fmt"
	"slices"
	"time"
)

// A primary whose disk hangs answers queries and renews its lease, but cannot commit. Its companion reports for how long
// that has lasted ([Report].DiskStall). The leader then asks the standbys to test their own disks
// ([Assignment].TestDisk), because a failover does not help if all nodes share the stall.

// shortestDiskProof is the least time for which the disk of a standby must have worked. When a shared stall ends, the report of
// a standby may show that before the report of the primary does.
const shortestDiskProof = 3 * time.Second

// diskSuspicion returns why the primary must be replaced because of its disk, or "" if it need not be.
func (e *Engine) diskSuspicion() string {
	s := e.state
	limit := s.Settings.MaxDiskStall
	if limit == 0 || e.peer(s.Primary).DiskStall < limit {
		return ""
	}
	return fmt.Sprintf("commits of %s have waited for its disk for max_disk_stall (%v)", s.Primary, limit)
}

// hasCandidateWithDisk reports whether a standby that may be promoted has had a working disk during the second half of
// max_disk_stall.
func (e *Engine) hasCandidateWithDisk() bool {
	s := e.state
	return slices.ContainsFunc(s.Members, func(m Member) bool {
		mayTakeOver := m.Name != s.Primary && m.Candidate() && e.stays(m.Name)
		return mayTakeOver && e.peer(m.Name).DiskWorks >= max(s.Settings.MaxDiskStall/2, shortestDiskProof)
	})
}

// cannotCommit reports whether the node's server hangs, or its disk does.
func (p *peer) cannotCommit() bool { return p.Postgres == ServerHung || p.DiskStall > 0 }

// seemsToWrite reports whether nothing shows that a disk of the member hangs. A companion reports an epoch only after it has
// stored it. A witness reports none.
func (e *Engine) seemsToWrite(m Member) bool {
	p := e.peer(m.Name)
	return m.Witness || (p.DiskStall == 0 && p.Epoch >= e.state.Epoch)
}
