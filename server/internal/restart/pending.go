package restart

import (
	"slices"

	"github.com/heliosdb/helios/failover"
)

// Pending returns the sorted names of the settings that wait for a restart of a node. primary is the
// report of the primary, or the zero Report. A replica's limit is not pending if the primary's
// configuration keeps it as high as it is.
func Pending(node, primary failover.Report) []string {
	now, later := pending(node, primary)
	return slices.Sorted(slices.Values(append(now, later...)))
}

// pending returns the settings that a restart of the node changes now, and the limits that it can lower
// only after a restart of the primary.
func pending(node, primary failover.Report) (now, later []string) {
	if node.NextStart == nil {
		return nil, nil
	}
	now = slices.Clone(node.NextStart.Pending)
	for name, limit := range node.NextStart.Limits {
		next, least := limit.Configured, 0
		if !node.Primary {
			theirs, known := limitsOf(primary)[name]
			if !known {
				theirs = failover.Limit{Running: limit.Running, Configured: limit.Running}
			}
			next, least = max(next, min(theirs.Running, theirs.Configured)), theirs.Running
		}
		switch {
		case next == limit.Running:
		case next < least:
			later = append(later, name)
		default:
			now = append(now, name)
		}
	}
	slices.Sort(now)
	slices.Sort(later)
	return now, later
}

func limitsOf(r failover.Report) map[string]failover.Limit {
	if r.NextStart == nil {
		return nil
	}
	return r.NextStart.Limits
}

// lowers reports whether one of the named settings is a limit that the node's configuration lowers.
func lowers(r failover.Report, names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool {
		limit := limitsOf(r)[name]
		return limit.Configured < limit.Running
	})
}
