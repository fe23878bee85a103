package agent

import (
	"context"
	"fmt"
	"log/slog"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// A founder makes the first server of a cluster run: it adopts one, recovers a backup, or creates one. The
// caller of a method that changes the server holds Agent.serverLock. A preview needs neither host nor promises.
type founder struct {
	cfg      Config
	log      *slog.Logger
	pg       *pgctl.Instance
	host     founderHost
	promises *promises
}

// A founderHost is what a founder needs from the agent.
type founderHost interface {
	start(ctx context.Context) error
	noteRunning()
}

// Found makes the server the first primary of a cluster. It adopts a running server, starts a
// stopped one, and creates one if there is none. A restored backup gets a new identity first.
func (a *Agent) Found(ctx context.Context) (failover.Found, error) {
	if err := a.lockServer(ctx); err != nil {
		return failover.Found{}, err
	}
	defer a.unlockServer()
	if err := a.pg.AwaitTools(ctx); err != nil {
		return failover.Found{}, err
	}
	err := a.founder.startFirst(ctx)
	if err != nil {
		return failover.Found{}, err
	}
	if err := a.readServer(ctx); err != nil {
		return failover.Found{}, err
	}
	a.mu.Lock()
	f := a.facts
	a.mu.Unlock()
	return failover.Found{Node: a.cfg.Name, SystemID: f.SystemID, Timeline: f.Timeline}, nil
}

// startFirst makes the first server of the cluster run with the companion's settings.
func (fo *founder) startFirst(ctx context.Context) error {
	if err := fo.pg.Settle(ctx); err != nil {
		return err
	}
	if pgctl.IsBackup(fo.cfg.DataDir) {
		if err := fo.renewBackup(ctx); err != nil {
			return err
		}
	}
	if hasData(fo.cfg.DataDir) {
		return fo.takeOver(ctx)
	}
	if epoch := fo.promises.get().newest(); epoch != 0 {
		return fmt.Errorf("agent: %s contains no server, but this node has been part of a cluster (epoch %d): "+
			"mount or restore the data, or let the node join the other members", fo.cfg.DataDir, epoch)
	}
	if err := fo.pg.Configure(fo.cfg.ownSettings()); err != nil {
		return err
	}
	if err := fo.pg.Create(ctx, fo.cfg.seed()); err != nil {
		return err
	}
	return fo.startReady(ctx)
}

// seed returns the access rules of a new cluster, and the role that other nodes use for replication and
// pg_rewind.
func (c Config) seed() pgctl.Seed {
	s := pgctl.Seed{Options: c.InitdbOptions}
	if len(c.HBA) > 0 {
		text := func(lines []string) string {
			return "# Written by the companion that created the cluster. Change it as you like.\n" + strings.Join(lines, "\n") + "\n"
		}
		s.Files = map[string]string{"pg_ident.conf": text(c.Ident), "pg_hba.conf": text(c.HBA)}
	}
	if c.Role != "" {
		role := pgx.Identifier{c.Role}.Sanitize()
		s.Statements = []string{
			"CREATE ROLE " + role + " LOGIN REPLICATION",
			"GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean), " +
				"pg_read_binary_file(text), pg_read_binary_file(text, bigint, bigint, boolean) TO " + role,
		}
	}
	return s
}

// startReady starts the server and waits until it accepts connections.
func (fo *founder) startReady(ctx context.Context) error {
	if err := fo.host.start(ctx); err != nil {
		return err
	}
	return fo.pg.AwaitReady(ctx)
}
