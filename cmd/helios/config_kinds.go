package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/server/config"
)

// threeKinds is a part of the help of the commands that are easy to confuse.
const threeKinds = `There are three kinds of configuration:

  helios config      one node's companion, from helios.conf: listen, peers, zone
  helios settings    the cluster's failover and replication: lease, replication_mode
  helios parameters  PostgreSQL on all nodes: work_mem, max_connections`

// hintKinds is the hint for a word that may be meant for another of these commands.
const hintKinds = "helios config prints a node's helios.conf; helios settings set changes the cluster's settings; helios parameters set changes PostgreSQL's parameters"

// scopeOf returns where a setting of helios belongs. No parameter of PostgreSQL has such a name.
func scopeOf(name string) (scope config.Scope, known bool) {
	keys := config.Keys()
	if at := slices.IndexFunc(keys, func(k config.Key) bool { return strings.EqualFold(k.Name, name) }); at >= 0 {
		return keys[at].Scope, true
	}
	return scope, false
}

// refuseSettings returns an error if one of the names of parameters is a setting of helios.
func refuseSettings(command string, names []string) error {
	for _, name := range names {
		scope, known := scopeOf(name)
		hint := "set it in helios.conf of each node, and restart the companion; helios config prints it"
		if scope == config.ScopeCluster {
			hint = "change it with helios settings set " + strings.ToLower(name) + "=VALUE"
		}
		if known {
			return cli.UsageError(fmt.Sprintf("%s: %s is a setting of helios, not a parameter of PostgreSQL", command, name), hint)
		}
	}
	return nil
}

// hintForSettings returns the hint if settings set has refused its arguments.
func hintForSettings(args []string) string {
	for _, arg := range args {
		name, _, isPair := strings.Cut(arg, "=")
		switch scope, known := scopeOf(name); {
		case isPair && !known:
			return "for a parameter of PostgreSQL, use helios parameters set " + name + "=VALUE"
		case isPair && scope != config.ScopeCluster:
			return "helios config prints the settings of a node"
		}
	}
	return "helios help settings set"
}

// hintForConfig returns the hint for an error in the configuration of a companion, or else usual.
func hintForConfig(err error, usual string) string {
	if strings.Contains(err.Error(), "helios config lists all") { // no setting has a similar name
		return "a parameter of PostgreSQL belongs in postgresql.conf, or is set with helios parameters set"
	}
	return usual
}
