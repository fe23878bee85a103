package doctor

import (
	"slices"
	"strings"
)

func pendingRestart(node string, settings []string) Finding {
	return Finding{
		Code: "pending_restart", Severity: Problem, Node: node,
		What: "settings wait for a restart: " + strings.Join(settings, ", "),
		Why:  "the server uses the old values until then",
		Fix:  "run helios restart --pending",
	}
}

// pendingRestarts returns the pending restarts that the companions report, unless servers() has found one
// on the same node. Companions also see changes that were not reloaded, and new programs.
func pendingRestarts(p *picture) []Finding {
	var found []Finding
	known, nodes := servers(p), p.bulletin().Nodes
	for i := range nodes {
		n := &nodes[i]
		if len(n.PendingRestart) > 0 && !slices.ContainsFunc(known, func(f Finding) bool { return f.Code == "pending_restart" && f.Node == n.Name }) {
			found = append(found, pendingRestart(n.Name, n.PendingRestart))
		}
	}
	return found
}
