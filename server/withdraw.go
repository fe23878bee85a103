package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/server/agent"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/config"
	"github.com/heliosdb/helios/server/internal/peer"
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
	voters, others := 0, 0
	for _, s := range servers {
		if !s.Voter {
			continue
		}
		if voters++; s.Name == self {
			continue
		}
		if others++; time.Since(stops[s.Name]) > withdrawWithin {
			names = append(names, s.Name)
		}
	}
	if others <= voters/2 {
		return nil
	}
	return names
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
