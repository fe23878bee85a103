package agent

import (
	"context"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/topology"
)

// restoreTrialInterval is the time between two trials of a restore_command that has not changed.
const restoreTrialInterval = 30 * time.Second

// watchRestoreCommand tries restore_command when it has changed, and regularly, until ctx ends.
func (ck *checks) watchRestoreCommand(ctx context.Context) {
	var tried string
	var due time.Duration
	for wait.For(ctx, wait.Next(checkupInterval)) == nil {
		command, err := ck.pg.Conf().RestoreCommand()
		if err != nil || !ck.pg.Running() || (command == tried && ck.clock() < due) {
			continue
		}
		var problems []topology.Problem
		if fault := ck.pg.WAL().TryRestoreCommand(ctx, command); fault != "" {
			problems = []topology.Problem{{
				Code: "restore_command", What: "its restore_command " + fault, Fix: "correct the command, or repair the archive that it reads",
			}}
		}
		tried, due = command, ck.clock()+restoreTrialInterval
		ck.change(func(c *condition) bool {
			news := len(c.restore) != len(problems)
			c.restore = problems
			return news
		})
	}
}

// noteArchiveNeed tells restore_command whether the standby depends on it. It never does while the
// primary changes.
func (a *Agent) noteArchiveNeed(as failover.Assignment) error {
	at, _ := a.copier.stranded()
	follows := as.Phase == failover.PhaseReady && as.Primary.Name != a.cfg.Name
	return a.pg.Conf().SetArchiveNeeded(follows && at != 0 && !a.current().facts.Receiver)
}
