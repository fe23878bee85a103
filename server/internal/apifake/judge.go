package apifake

import (
	"time"

	"github.com/heliosdb/helios/server/api"
)

// Outdated implements api.Judge. The bulletin is always current.
func (*Cluster) Outdated() time.Duration { return 0 }

// Causes implements api.Judge.
func (*Cluster) Causes(*api.Overview) []api.Cause {
	return []api.Cause{{Code: "pending_restart", Level: "risk", Nodes: []string{"n2", "n3"}}}
}
