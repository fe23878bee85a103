package agent

import (
	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/internal/nodeconfig"
	"github.com/heliosdb/helios/server/internal/pgconfig"
)

// PostgresConfig returns the keeper of the parameters and the rules of pg_hba.conf that the cluster
// stores.
func (a *Agent) PostgresConfig() *nodeconfig.Keeper { return a.parameters }

func (a *Agent) newParameterKeeper() *nodeconfig.Keeper {
	return nodeconfig.New(nodeconfig.Config{
		Server: a.pg, Policy: pgconfig.Policy{Parameters: a.cfg.AllowParameters, HBA: a.cfg.AllowHBA},
		Superuser: a.cfg.Superuser, Role: a.cfg.Role, Wanted: a.wantedConfig, Wake: func() { notify(a.wake) }, Log: a.log,
	})
}

// wantedConfig returns the configuration in this companion's log, and whether it is as new as the
// leader's. Without an assignment that is unknown, and the result is empty.
func (a *Agent) wantedConfig() (failover.PostgresConfig, bool) {
	a.mu.Lock()
	revision := a.assignment.Revision
	a.mu.Unlock()
	if revision == 0 || a.cfg.State == nil {
		return failover.PostgresConfig{}, true
	}
	wanted := a.cfg.State().PostgresConfig
	return wanted, wanted.Revision >= revision
}
