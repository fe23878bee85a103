package server

import (
	"fmt"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
)

// lossesOf returns a problem for each failover that has left acknowledged commits behind on a node. r is the node's last
// report, which may be zero. A problem lasts until an operator removes the saved WAL, or the node.
func lossesOf(s *failover.State, node string, r failover.Report) (problems []topology.Problem) {
	for _, l := range r.Saved {
		if t := s.LostBy(l); t != nil && l.Commits > 0 {
			problems = append(problems, topology.Problem{
				Code: "lost_commits", What: fmt.Sprintf("the failover of epoch %d has lost %s", t.Epoch, l),
				Fix: fmt.Sprintf("read README.txt in %s, repeat the writes that matter, and remove the directory", l.Dir),
			})
		}
	}
	for i := range s.History {
		t := &s.History[i]
		if t.Loss.Node == node && t.Loss.Dir == "" && t.Timeline == s.Timeline && r.Timeline < t.Timeline {
			problems = append(problems, topology.Problem{
				Code: "lost_commits", What: fmt.Sprintf("the failover of epoch %d has lost %s", t.Epoch, t.Loss),
				Fix: "start its companion, which saves that WAL before the node becomes a replica",
			})
		}
	}
	return problems
}
