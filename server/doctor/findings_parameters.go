package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/companion/pgconf"
)

// parameters finds nodes that override parameters of the cluster, and other parameters that differ
// between nodes. The companions report by themselves what a node has not applied, and limits that differ.
func parameters(p *picture) []Finding {
	if p.Parameters == nil {
		return nil
	}
	var found []Finding
	for _, stored := range p.Parameters.Parameters {
		for _, n := range stored.Nodes {
			if strings.HasPrefix(n.Reason, "overridden") {
				found = append(found, Finding{
					Code: "parameter_overridden", Severity: Note, Node: n.Node,
					What: fmt.Sprintf("%s is %s instead of the cluster's %s: %s", stored.Name, n.Value, stored.Value, n.Reason),
					Why:  "helios parameters set has no effect on it there",
					Fix:  fmt.Sprintf("unless that is intended, remove the value on %s, for example with ALTER SYSTEM RESET %s, and run SELECT pg_reload_conf()", n.Node, stored.Name),
				})
			}
		}
	}
	for _, d := range p.Parameters.Differences {
		if pgconf.FollowsPrimary(d.Name) {
			continue
		}
		var values []string
		for _, node := range slices.Sorted(maps.Keys(d.Values)) {
			values = append(values, fmt.Sprintf("'%s' on %s", d.Values[node], node))
		}
		found = append(found, Finding{
			Code: "parameter_differs", Severity: Note, What: d.Name + " is " + strings.Join(values, ", "),
			Why: "a failover changes the value for applications",
			Fix: "unless that is intended, make it equal in postgresql.conf and postgresql.auto.conf of these nodes; " +
				"or run helios parameters set " + d.Name + "=VALUE, which may need allow_parameters",
		})
	}
	return found
}
