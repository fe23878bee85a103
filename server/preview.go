package server

import (
	"context"
	"log/slog"

	"github.com/heliosdb/helios/server/agent"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/config"
	"github.com/heliosdb/helios/server/internal/membership"
)

// A Preview is what a companion would do with the PostgreSQL server that it finds.
type Preview struct {
	Exists   bool // there is a server in the data directory; otherwise one is created or cloned
	Running  bool
	Changes  []SettingChange
	Problems []Obstacle
}

// A SettingChange is a setting of PostgreSQL that the companion would change.
type SettingChange struct {
	Name, Now, Then string
	Restart         bool // it takes effect only after a restart of PostgreSQL
}

// An Obstacle is a reason why the companion cannot adopt the server, or why the server cannot take
// part in failovers.
type Obstacle struct {
	What, Remedy string
	Fatal        bool // the companion would refuse the server
}

// Check returns what [Run] would do with the PostgreSQL server in cfg.PGData. It changes nothing and
// asks only that server.
func Check(ctx context.Context, cfg config.Config, log *slog.Logger) (Preview, error) {
	w := wiring{cfg: cfg, log: log, metrics: api.NewMetrics()}
	if err := w.check(ctx); err != nil || cfg.Witness {
		return Preview{}, err
	}
	of, err := w.agentConfig(nil, nil)
	if err != nil {
		return Preview{}, err
	}
	mayBePrimary := !membership.IsReplica(cfg.PGData) || membership.MayBecomeCluster(cfg.PGData)
	first := len(cfg.Join) == 0 && (len(cfg.Peers) == 0 || mayBePrimary)
	found, err := agent.LookAhead(ctx, of, first)
	p := Preview{Exists: found.Exists, Running: found.Running}
	for _, c := range found.Changes {
		p.Changes = append(p.Changes, SettingChange(c))
	}
	for _, o := range found.Problems {
		p.Problems = append(p.Problems, Obstacle{What: o.What, Remedy: o.Hint, Fatal: o.Fatal})
	}
	return p, err
}
