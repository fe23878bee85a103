package failover

import "slices"

// This file lets an election wait for work that grows with a node's data: see [Report].Advances.

// working returns a node whose work advances; "" if there is none. The work may delay the node's reports, so the
// last one counts for promote_budget.
func (e *Engine) working() string {
	for _, m := range e.postgresMembers() {
		if p := e.peer(m.Name); p.Advances && !p.dead && !e.reached(p.heardAt.Add(e.state.Settings.PromoteBudget)) {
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
