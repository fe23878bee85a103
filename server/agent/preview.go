package agent

import (
	"context"

	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// A Preview is what an agent would do with an existing server.
type Preview struct {
	Exists   bool // there is a server in the data directory
	Running  bool
	Changes  []pgctl.Change
	Problems []pgctl.Problem
}

// LookAhead returns what an agent with this configuration would change at the server, and which
// problems prevent the changes. LookAhead itself changes nothing. The parameter first is true if
// the server would be the first primary of a new cluster.
func LookAhead(ctx context.Context, cfg Config, first bool) (Preview, error) {
	cfg = cfg.withDefaults()
	p := Preview{Exists: hasData(cfg.DataDir)}
	if err := cfg.check(); err != nil || !p.Exists {
		return p, err
	}
	pg, err := newServer(cfg)
	if err != nil {
		return p, err
	}
	if err := pg.Data().CheckOwnPlaces(); err != nil {
		p.Problems = []pgctl.Problem{{What: err.Error(), Fatal: true}}
		return p, nil
	}
	fo := &founder{cfg: cfg, log: cfg.Log, pg: pg}
	p.Running, err = pg.Adopt(ctx)
	if err != nil {
		return p, err
	}
	defer pg.Release()
	if pgctl.IsBackup(cfg.DataDir) {
		first = first && !wasMember(cfg.StateDir)
		if first {
			fo.previewBackup(&p)
			return p, nil
		}
		p.Problems = []pgctl.Problem{{What: "this is a restored backup: the node would be a member of an existing cluster, and may be cloned again"}}
		if err := pgctl.CheckJoinable(cfg.DataDir, cfg.StateDir); err != nil {
			p.Problems = []pgctl.Problem{{What: err.Error(), Fatal: true}}
			return p, nil
		}
	}
	if first {
		if err := fo.checkSyncStandbys(); err != nil {
			p.Problems = append(p.Problems, pgctl.Problem{What: err.Error(), Fatal: true})
		}
	}
	if !p.Running {
		p.Problems = append(p.Problems, pgctl.Problem{What: "the server does not run, so most checks were left out", Hint: "start it and check again"})
	} else {
		options := fo.checkOptions(true)
		if !first {
			options.Primary, options.Replication = false, ""
		}
		found, err := pg.Check(ctx, options)
		if err != nil {
			return p, err
		}
		p.Problems = append(p.Problems, found...)
	}
	p.Changes, err = pg.Preview(ctx, cfg.settings())
	return p, err
}
