package failover

import "slices"

// This file lets an election wait for work that grows with a node's data: see [Report].Advances.

// working returns a node whose work advances; "" if there is none.
func (e *Engine) working() string {
	for _, m := range e.postgresMembers() {
		if e.heardRecently(m.Name) && e.peer(m.Name).Advances {
			return m.Name
		}
	}
	return ""
}

// recoversAlone reports whether the sender of r advances, and no other server could take over sooner. If one
// could, promote_budget limits the pause of writes.
func (e *Engine) recoversAlone(r Report) bool {
	return r.Advances && !slices.ContainsFunc(e.postgresMembers(), func(m Member) bool {
		return m.Name != r.Node && m.Candidate() && e.heardRecently(m.Name) && e.peer(m.Name).Postgres == ServerUp
	})
}
