package server

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgconf"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/internal/nodeconfig"
	"github.com/heliosdb/helios/server/internal/pgconfig"
)

// companionFile is the file with the companion's own settings for PostgreSQL.
const companionFile = "pgctl.conf"

const notAppliedYet = "not applied yet"

// describeParameters compares the stored parameters with those of the nodes, and the nodes with each other.
func describeParameters(stored failover.PostgresConfig, answers []nodeAnswer[nodeconfig.View]) *api.Parameters {
	all := &api.Parameters{Parameters: []api.Parameter{}, Pending: []string{}, Unknown: []api.NodeNote{}}
	var known []nodeAnswer[nodeconfig.View]
	for _, a := range answers {
		switch {
		case a.err != nil:
			all.Unknown = append(all.Unknown, api.NodeNote{Node: a.node, Reason: a.err.Error()})
		case a.out.Err != "":
			all.Unknown = append(all.Unknown, api.NodeNote{Node: a.node, Reason: a.out.Err})
		default:
			known = append(known, a)
			if slices.ContainsFunc(slices.Collect(maps.Values(a.out.Settings)), func(s nodeconfig.Setting) bool { return s.Pending }) {
				all.Pending = append(all.Pending, a.node)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(stored.Parameters)) {
		p := api.Parameter{Name: name, Value: pgconfig.Shown(name, stored.Parameters[name]), Nodes: []api.NodeNote{}}
		for _, a := range known {
			if why, pending := whyNotInEffect(stored, name, a.out); why != "" {
				p.Nodes = append(p.Nodes, api.NodeNote{Node: a.node, Value: pgconfig.Shown(name, a.out.Settings[name].Value), Reason: why, Pending: pending})
			}
		}
		all.Parameters = append(all.Parameters, p)
	}
	all.Differences = ownDifferences(stored, known)
	return all
}

// whyNotInEffect returns why a node has another value than the stored one; "" if it has that value.
func whyNotInEffect(stored failover.PostgresConfig, name string, v nodeconfig.View) (why string, pending bool) {
	s, wanted := v.Settings[name], nodeconfig.Comparable(name, stored.Parameters[name])
	switch {
	case v.Left[name] != "":
		return "not applied: " + v.Left[name], false
	case s.Source == nodeconfig.SourceCommandLine && s.Value != wanted:
		return "overridden on " + s.Source, false
	case s.Pending && (s.Written == wanted || (s.Source == companionFile && pgconf.FollowsPrimary(name))):
		return "waits for a restart", true
	case s.Written == wanted && v.Failure == "", s.Source == companionFile && s.Value == wanted:
		return "", false
	case v.Failure != "":
		return "perhaps not applied: " + v.Failure, false
	case v.Revision < stored.Revision || s.Source == "" || s.Source == pgconf.SharedFile:
		return notAppliedYet, false
	case s.Source == "postgresql.auto.conf":
		return "overridden by ALTER SYSTEM", false
	case s.Source == companionFile:
		return "overridden by the companion, which needs this value", false
	}
	return "overridden in " + s.Source, false
}

// ownDifferences returns the parameters that an operator has set on some node, and whose values differ.
func ownDifferences(stored failover.PostgresConfig, nodes []nodeAnswer[nodeconfig.View]) []api.Difference {
	set := map[string]bool{}
	for _, n := range nodes {
		for name, s := range n.out.Settings {
			_, ofCluster := stored.Parameters[name]
			setByOperator := s.Source != "" && s.Source != companionFile
			if setByOperator && !ofCluster && !pgconfig.IsPerNode(name) && name != "cluster_name" {
				set[name] = true
			}
		}
	}
	found := []api.Difference{}
	for _, name := range slices.Sorted(maps.Keys(set)) {
		d := api.Difference{Name: name, Values: map[string]string{}}
		var values []string
		for _, n := range nodes {
			value := n.out.Settings[name].Value
			if !slices.Contains(values, value) {
				values = append(values, value)
			}
			d.Values[n.node] = value
			if pgconfig.Shown(name, value) != value {
				d.Values[n.node] = fmt.Sprintf("(hidden %d)", slices.Index(values, value)+1)
			}
		}
		if len(values) > 1 {
			found = append(found, d)
		}
	}
	return found
}

// describeHBA returns the stored rules, and the nodes that lack them.
func describeHBA(stored failover.PostgresConfig, answers []nodeAnswer[nodeconfig.View]) *api.HBA {
	hba := &api.HBA{Rules: []string{}, Nodes: []api.NodeNote{}}
	for _, rule := range stored.HBA {
		hba.Rules = append(hba.Rules, pgconfig.ShownRule(rule))
	}
	for _, a := range answers {
		why := ""
		switch {
		case a.err != nil:
			why = a.err.Error()
		case a.out.HBA != "":
			why = "not applied: " + a.out.HBA
		case a.out.Revision < stored.Revision:
			why = cmp.Or(a.out.Err, notAppliedYet)
		}
		if why != "" {
			hba.Nodes = append(hba.Nodes, api.NodeNote{Node: a.node, Reason: why})
		}
	}
	return hba
}
