package hook

import (
	"time"

	"github.com/heliosdb/helios/failover"
)

// A Role says which clients a node may serve.
type Role string

// The roles of a node.
const (
	Primary Role = "primary" // PostgreSQL is the cluster's primary and has a lease
	Replica Role = "replica" // PostgreSQL answers as a standby
	Witness Role = "witness"
	None    Role = "none" // all other cases
)

// Facts describe a node. The program is called whenever they change.
type Facts struct {
	Node string `json:"node"`
	Role Role   `json:"role"`
	// The other fields are empty while this companion knows of no primary that is ready.
	Primary         string         `json:"primary"`
	PrimaryPostgres string         `json:"primary_postgres"` // host:port
	Epoch           failover.Epoch `json:"epoch"`
}

// FactsOf returns the facts about the node of a report. lease is the remaining time of its lease.
func FactsOf(s *failover.State, local failover.Report, lease time.Duration) Facts {
	f := Facts{Node: local.Node, Role: None}
	if m, ok := s.Member(s.Primary); ok && s.Phase == failover.PhaseReady {
		f.Primary, f.PrimaryPostgres, f.Epoch = m.Name, m.Postgres, s.Epoch
	}
	switch {
	case local.Postgres == failover.ServerNone:
		f.Role = Witness
	case local.Postgres != failover.ServerUp:
	case !local.Primary:
		f.Role = Replica
	case f.Primary == f.Node && lease > 0:
		f.Role = Primary
	}
	return f
}
