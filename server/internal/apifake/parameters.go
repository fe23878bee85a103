package apifake

import (
	"context"

	"github.com/heliosdb/helios/server/api"
)

// Parameters implements api.Configured, with a sample of each part.
func (*Cluster) Parameters(context.Context) (*api.Parameters, error) {
	return &api.Parameters{
		Parameters: []api.Parameter{{
			Name: "max_connections", Value: "200",
			Nodes: []api.NodeNote{{Node: "n1", Value: "100", Reason: "waits for a restart", Pending: true}},
		}},
		Differences: []api.Difference{},
		Pending:     []string{"n1"}, Unknown: []api.NodeNote{{Node: "n3", Reason: "PostgreSQL is not up"}},
	}, nil
}

// HBA implements api.Configured.
func (*Cluster) HBA(context.Context) (*api.HBA, error) {
	return &api.HBA{Rules: []string{"hostssl shop app all scram-sha-256"}, Nodes: []api.NodeNote{}}, nil
}
