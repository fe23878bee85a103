package server

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/topology"
)

// differences returns in what the configuration of a replica differs from the primary's. Applications
// would notice that only after a failover. A value that one of the reports lacks is not compared.
func differences(replica, primary failover.Report) []topology.Problem {
	var problems []topology.Problem
	var limits []string
	for _, name := range slices.Sorted(maps.Keys(replica.Compared)) {
		have := replica.Compared[name]
		switch want, ok := primary.Compared[name]; {
		case !ok || have == want:
		case name == failover.ComparedHBA:
			problems = append(problems, topology.Problem{
				Code: "hba_differs", What: "its pg_hba.conf has other rules than that of the primary " + primary.Node,
				Fix: "compare SELECT * FROM pg_hba_file_rules on both nodes, give all nodes the same rules, and run SELECT pg_reload_conf(); helios hba keeps rules equal",
			})
		default:
			limits = append(limits, fmt.Sprintf("%s is %s, but %s on %s", name, have, want, primary.Node))
		}
	}
	if len(limits) > 0 {
		problems = append(problems, topology.Problem{
			Code: "limits_differ", What: "its limits differ from the primary's: " + strings.Join(limits, "; "),
			Fix: "set the same values on all nodes, and run helios restart --pending",
		})
	}
	return problems
}
