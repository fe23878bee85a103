package failover

import "time"

// Successor returns the node that a switchover would promote, or else why the leader would cancel it.
// to is the wanted node, or "". reports are the current ones of the nodes that answer.
func Successor(s *State, reports []Report, to string) (node, why string) {
	e := Engine{state: s, peers: map[string]*peer{}}
	e.now = e.ledSince.Add(e.silenceLimit() + time.Second) // the engine waits for no further report
	for _, r := range reports {
		p := e.peer(r.Node)
		p.Report, p.heardAt = r, e.now
	}
	return e.successor(to)
}
