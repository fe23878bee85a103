package agent

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strconv"
	"time"

	"github.com/heliosdb/helios/internal/companion/guard"
	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// takeOver adopts a server that the companion did not create, running or stopped, as the first
// primary of a cluster. It changes nothing before the server has passed all checks that are
// possible, and undoes its changes if a later step fails. It does not add the commit gate to a
// running server: Promote does so when the cluster can grant a lease. Until then, commits do not
// wait.
func (fo *founder) takeOver(ctx context.Context) error {
	running, err := fo.pg.Adopt(ctx)
	if err != nil {
		return err
	}
	if err := fo.checkSyncStandbys(); err != nil {
		return err
	}
	if running {
		fo.host.noteRunning()
		if fo.pg.Status() == "starting" && !fo.cfg.isReplica() { // an interrupted first start may have left it so
			if err := fo.pg.AwaitReady(ctx); err != nil {
				return err
			}
		}
		if err := fo.checkServer(ctx, true); err != nil {
			return err
		}
	}
	if _, err := fo.pg.Conf().KeepOriginal(); err != nil {
		return err
	}
	if running {
		settings := fo.cfg.settings()
		delete(settings, gateSetting)
		err = fo.pg.Configure(settings) // Promote reloads the configuration
	} else if err = fo.startReady(ctx); err == nil {
		err = fo.checkServer(ctx, false)
	}
	if err != nil {
		return errors.Join(err, fo.giveUp(ctx, running))
	}
	return nil
}

// undoBudget limits the time for returning a server to its previous state.
const undoBudget = 10 * time.Second

// giveUp returns a server to the configuration and the state that it had before takeOver.
func (fo *founder) giveUp(ctx context.Context, wasRunning bool) error {
	ctx, cancel := context.WithTimeoutCause(context.WithoutCancel(ctx), undoBudget, fmt.Errorf("not done within %v", undoBudget))
	defer cancel()
	err := fo.pg.Withdraw(ctx)
	if err == nil && !wasRunning {
		err = fo.pg.Stop(ctx, pgctl.Fast)
	}
	if err != nil {
		return fmt.Errorf("agent: the previous configuration of PostgreSQL could not be restored: %w; run helios leave", err)
	}
	fo.log.InfoContext(ctx, "restored the previous configuration of PostgreSQL")
	return nil
}

// Unfound undoes Found. Call it if the cluster could not be created.
func (a *Agent) Unfound(ctx context.Context) error {
	if err := a.lockServer(context.WithoutCancel(ctx)); err != nil {
		return err
	}
	defer a.unlockServer()
	return a.founder.giveUp(ctx, true)
}

// checkServer looks for problems that would prevent a failover, on a server that the companion did
// not create. The parameter early is true if the companion has not written its settings yet.
func (fo *founder) checkServer(ctx context.Context, early bool) error {
	problems, err := fo.pg.Check(ctx, fo.checkOptions(early))
	if err != nil {
		return err
	}
	var fatal []error
	for _, p := range problems {
		fo.log.WarnContext(ctx, "a problem would prevent a failover", "what", p.What, "hint", p.Hint)
		if p.Fatal {
			fatal = append(fatal, fmt.Errorf("agent: %s (%s)", p.What, p.Hint))
		}
	}
	return errors.Join(fatal...)
}

func (fo *founder) checkOptions(early bool) pgctl.CheckOptions {
	return pgctl.CheckOptions{Nodes: 3, Gate: true, Replication: fo.cfg.serverConninfo(fo.cfg.Self), Early: early, Primary: true}
}

// checkSyncStandbys refuses a server whose commits wait for more standbys than the settings of the
// new cluster require.
func (fo *founder) checkSyncStandbys() error {
	names, err := fo.pg.Conf().Elsewhere(gateSetting)
	if err != nil {
		return err
	}
	n := syncStandbys(names)
	if pgctl.IsGate(names) || n <= fo.cfg.SyncStandbys {
		return nil
	}
	return fmt.Errorf("agent: synchronous_standby_names is '%s', so commits wait for %d standbys, but in the new cluster they would wait for %d; "+
		"start the companion with --replication_mode=semisync --k=%[2]d, or remove the setting first", names, n, fo.cfg.SyncStandbys)
}

// countedStandbys matches the forms of synchronous_standby_names that begin with a number of
// standbys.
var countedStandbys = regexp.MustCompile(`(?i)^\s*(?:(?:FIRST|ANY)\s+)?(\d+)\s*\(`)

// syncStandbys returns the number of standbys that a commit waits for. The parameter names is the
// value of synchronous_standby_names.
func syncStandbys(names string) int {
	if names == "" {
		return 0
	}
	if m := countedStandbys.FindStringSubmatch(names); m != nil {
		n, _ := strconv.Atoi(m[1]) // m[1] consists of digits
		return n
	}
	return 1
}

// dismissLimit is how long Withdraw waits for the end of the guard.
const dismissLimit = 10 * time.Second

// Withdraw returns a server to the configuration that it had before an agent adopted it. The agent
// must not be running. If the server is a primary, Withdraw first calls mayStay. If that returns
// an error, Withdraw changes nothing and returns the error.
func Withdraw(ctx context.Context, cfg Config, mayStay func(ctx context.Context) error) error {
	cfg = cfg.withDefaults()
	if err := cfg.check(); err != nil {
		return err
	}
	if !hasData(cfg.DataDir) {
		return fmt.Errorf("agent: there is no server in %s", cfg.DataDir)
	}
	pg, err := newServer(cfg)
	if err != nil {
		return err
	}
	if _, err := pg.Adopt(ctx); err != nil {
		return err
	}
	defer pg.Release()
	if !exists(filepath.Join(cfg.DataDir, "standby.signal")) {
		if err := mayStay(ctx); err != nil {
			return err
		}
	}
	// A guard that continues would later make the server refuse writes, because the server has no
	// companion.
	ending, cancel := context.WithTimeoutCause(ctx, dismissLimit, fmt.Errorf("not done within %v", dismissLimit))
	defer cancel()
	if err := guard.Dismiss(ending, cfg.guardPresence()); err != nil {
		return err
	}
	return errors.Join(cfg.withdrawSlots(ctx, pg), pg.Withdraw(ctx))
}
