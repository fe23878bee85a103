package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/server/agent"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/config"
	"github.com/heliosdb/helios/server/internal/peer"
	"github.com/heliosdb/helios/wal"
)

// ErrRunning means that the companion must be stopped first.
var ErrRunning = consensus.ErrInUse

// Withdraw returns the PostgreSQL server in cfg.PGData to the configuration that it had before a
// companion adopted it. The companion must be stopped first. After Withdraw, commits no longer
// wait for the companion. The server keeps running.
//
// A primary without its companion can be replaced by the other companions, and would then be a second
// primary. So Withdraw refuses a primary while the companion of another voter may be running. A closed
// port counts only if that companion has announced its stop, because a firewall may refuse connections too.
// And the other servers must be its replicas, because the companions may have run again since their announcement.
func Withdraw(ctx context.Context, cfg config.Config, log *slog.Logger) error {
	return withdraw(ctx, cfg, log, false)
}

// ForceWithdraw is like [Withdraw], but takes each closed port for a stopped companion.
func ForceWithdraw(ctx context.Context, cfg config.Config, log *slog.Logger) error {
	return withdraw(ctx, cfg, log, true)
}

func withdraw(ctx context.Context, cfg config.Config, log *slog.Logger, force bool) error {
	w := wiring{cfg: cfg, log: log, metrics: api.NewMetrics()}
	if err := w.secrets(); err != nil {
		return err
	}
	if cfg.Witness {
		return errors.New(errWitness)
	}
	servers, release, err := consensus.Hold(filepath.Join(cfg.State, "log"), cfg.Name)
	if err != nil {
		return err
	}
	defer release() //nolint:errcheck // nothing was written
	of, err := w.agentConfig(nil, nil)
	if err != nil {
		return err
	}
	return agent.Withdraw(ctx, of, func(ctx context.Context) error {
		others := w.others()
		defer others.Close()
		if running := othersRunning(ctx, cfg.Name, servers, others); len(running) > 0 {
			return fmt.Errorf("this is the primary, and the companions of %s may replace it; stop them first, or make another node the primary with helios switchover", strings.Join(running, ", "))
		}
		replaced, silent := w.askServers(ctx, servers)
		if len(replaced) > 0 {
			return fmt.Errorf("this node was replaced as the primary, as the server of %s shows; start the companions, which make it a replica, and then try again", strings.Join(replaced, ", "))
		}
		if len(silent) > 0 && mayElect(cfg.Name, servers) && !force {
			return fmt.Errorf("this is the primary, and the servers of %s do not answer, so one may have replaced it; "+
				"start them, or make sure that none is a primary and add --force", strings.Join(silent, ", "))
		}
		if unsure := unannounced(cfg.Name, servers, storedStops(cfg.State)); len(unsure) > 0 && !force {
			return fmt.Errorf("this is the primary, and the companions of %s have not announced their stop, so they may run behind a firewall and replace it; "+
				"make sure that they are stopped and that no other node is a primary, and add --force", strings.Join(unsure, ", "))
		}
		return nil
	})
}

// withdrawWithin is how long an announced stop counts for [Withdraw].
const withdrawWithin = time.Hour

// unannounced returns the other voters that have not recently announced their stop. It returns none if all
// others together are too few to elect a primary.
func unannounced(self string, servers []consensus.Server, stops map[string]time.Time) (names []string) {
	for _, s := range servers {
		if s.Voter && s.Name != self && time.Since(stops[s.Name]) > withdrawWithin && mayElect(self, servers) {
			names = append(names, s.Name)
		}
	}
	return names
}

// mayElect reports whether the other voters together can elect a primary.
func mayElect(self string, servers []consensus.Server) bool {
	voters, others := 0, 0
	for _, s := range servers {
		if !s.Voter {
			continue
		}
		voters++
		if s.Name != self {
			others++
		}
	}
	return others > voters/2
}

// askServers returns the other members whose servers show that this node was replaced, and those whose servers do not answer.
func (w *wiring) askServers(ctx context.Context, servers []consensus.Server) (replaced, silent []string) {
	own := newestHistory(w.cfg.PGData)
	for _, s := range servers {
		if s.Name == w.cfg.Name || s.Postgres == "" {
			continue
		}
		switch id, err := w.identify(ctx, failover.Member{Name: s.Name, Postgres: s.Postgres}); {
		case err != nil:
			silent = append(silent, s.Name)
		case !id.InRecovery || id.Timeline > own:
			replaced = append(replaced, s.Name)
		}
	}
	return replaced, silent
}

// newestHistory returns the highest timeline of which a data directory has a history file. A primary's control file may
// still have the timeline before its promotion.
func newestHistory(dataDir string) wal.Timeline {
	newest := wal.Timeline(1)
	names, _ := fs.Glob(os.DirFS(dataDir), "pg_wal/*.history") // the pattern is well-formed
	for _, name := range names {
		var t uint32
		if _, err := fmt.Sscanf(name, "pg_wal/%8X", &t); err == nil {
			newest = max(newest, wal.Timeline(t))
		}
	}
	return newest
}

// identify asks a member's server for its system identifier and timeline.
func (w *wiring) identify(ctx context.Context, m failover.Member) (replication.Identity, error) {
	ctx, cancel := context.WithTimeout(ctx, peer.CallBudget)
	defer cancel()
	cfg, err := w.peer(m, false)
	if err != nil {
		return replication.Identity{}, err
	}
	client, err := replication.Connect(ctx, cfg)
	if err != nil {
		return replication.Identity{}, err
	}
	defer client.Close() //nolint:errcheck // it was only asked
	return client.Identify(ctx)
}

// othersRunning returns the other voters whose ports are not closed.
func othersRunning(ctx context.Context, self string, servers []consensus.Server, others *peer.Client) []string {
	ctx, cancel := context.WithTimeoutCause(ctx, peer.DialBudget, fmt.Errorf("no answer within %v", peer.DialBudget))
	defer cancel()
	running := make([]string, len(servers))
	var asking sync.WaitGroup
	for n, s := range servers {
		if s.Name == self || !s.Voter {
			continue
		}
		asking.Go(func() {
			if err := others.Call(ctx, s.Address, peer.PathKnown, empty{}, &knownPrimary{}); !errors.Is(err, syscall.ECONNREFUSED) {
				running[n] = s.Name
			}
		})
	}
	asking.Wait()
	return strings.Fields(strings.Join(running, " "))
}
