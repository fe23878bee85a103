package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/debian"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
)

// upgradeCommand groups the commands of a major upgrade.
func upgradeCommand() cli.Command {
	return cli.Command{
		Name:    "upgrade",
		Args:    "COMMAND",
		Summary: "change all nodes to another major version of PostgreSQL",
		About:   "See docs/cluster/upgrade.md for the steps.",
		Parts:   []cli.Command{upgradeStartCommand(), upgradeStatusCommand(), upgradeFinishCommand(), upgradeRollbackCommand()},
	}
}

func upgradeStartCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "upgrade start",
		Args:    "MAJOR",
		Summary: "check all nodes, run pg_upgrade on the primary, and clone the replicas",
		About: `Writes wait from the stop of the primary until it runs the new version. All nodes keep their old
data until helios upgrade finish. If pg_upgrade fails, the old primary starts again.

The companions do the work, also if this command is interrupted. Run it again to see the progress.`,
	}, func(fs *flag.FlagSet, c *companion) cli.Action {
		var order api.Upgrade
		fs.BoolVar(&order.SeparateArchive, "separate_archive", false, "confirm that the WAL archive keeps the files of different major versions apart")
		dry := dryRunFlag(fs)
		return func(ctx context.Context, s cli.Streams, args []string) (err error) {
			if len(args) == 1 {
				order.To, err = strconv.Atoi(args[0])
			}
			if len(args) != 1 || err != nil {
				return c.usage("want the new major version, such as 17")
			}
			if *dry {
				return c.sendDryRun(ctx, s.Out, func() (*api.Plan, error) { return c.client.PlanUpgrade(ctx, order) })
			}
			c.nameBoundSlots(ctx, s.Err)
			fmt.Fprintln(s.Err, "checking the nodes")
			return c.orderUpgrade(ctx, s, failover.UpgradeTrial, func() (*api.Done, error) { return c.client.Upgrade(ctx, order) })
		}
	})
}

func upgradeStatusCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "upgrade status",
		Summary: "show the stage of the last major upgrade",
		About:   "The stages are converting, switching and trial, and then finished or rolled_back.",
	}, func(_ *flag.FlagSet, c *companion) cli.Action {
		return show(c, func(ctx context.Context) (upgradeProgress, error) {
			o, err := c.client.Cluster(ctx)
			if err != nil {
				return upgradeProgress{}, err
			}
			return progressOf(o), nil
		}, writeUpgrade)
	})
}

func upgradeFinishCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "upgrade finish",
		Summary: "delete the data of the old version on all nodes",
		About:   "No rollback is possible afterwards. A node that is away deletes its old data when it returns.",
	}, func(fs *flag.FlagSet, c *companion) cli.Action {
		dry := dryRunFlag(fs)
		return func(ctx context.Context, s cli.Streams, args []string) error {
			if err := c.noArguments(args); err != nil {
				return err
			}
			if *dry {
				return c.sendDryRun(ctx, s.Out, func() (*api.Plan, error) { return c.client.PlanFinishUpgrade(ctx) })
			}
			return c.orderUpgrade(ctx, s, failover.UpgradeFinished, func() (*api.Done, error) { return c.client.FinishUpgrade(ctx) })
		}
	})
}

func upgradeRollbackCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "upgrade rollback",
		Summary: "return to the old version, with the data from before the upgrade",
		About: `Before the new version has started, a rollback loses nothing. Afterwards it loses all writes to the
new version, and is refused without --accept_loss. Each node keeps its data of the new
version in a directory beside its data directory.`,
	}, func(fs *flag.FlagSet, c *companion) cli.Action {
		var order api.Rollback
		fs.BoolVar(&order.AcceptLoss, "accept_loss", false, "lose all writes to the new version, also acknowledged commits")
		dry := dryRunFlag(fs)
		return func(ctx context.Context, s cli.Streams, args []string) error {
			if err := c.noArguments(args); err != nil {
				return err
			}
			if *dry {
				order.AcceptLoss = true // the steps name the loss
				return c.sendDryRun(ctx, s.Out, func() (*api.Plan, error) { return c.client.PlanRollBackUpgrade(ctx, order) })
			}
			return c.orderUpgrade(ctx, s, failover.UpgradeRolledBack, func() (*api.Done, error) { return c.client.RollBackUpgrade(ctx, order) })
		}
	})
}

// upgradeProgress is the output of the commands of an upgrade.
type upgradeProgress struct {
	Upgrade failover.Upgrade `json:"upgrade,omitzero"`
	Primary string           `json:"primary"` // the node that takes writes; "" if there is none
	Waiting []string         `json:"waiting"` // what the nodes are doing, and the cluster's warnings; empty when all serve
	// Warnings are what the operator must do on a node before the old version is uninstalled.
	Warnings []string `json:"warnings,omitempty"`

	away int // number of the lines in Waiting that are about companions that do not report
}

// progressOf returns the progress of the last upgrade.
func progressOf(o *api.Overview) upgradeProgress {
	p := upgradeProgress{Upgrade: o.Upgrade, Waiting: []string{}}
	b := o.Bulletin
	if b == nil || b.Epoch != uint64(o.Epoch) || b.SystemID != o.SystemID {
		p.Waiting = append(p.Waiting, "the leading companion has not reported yet")
		return p
	}
	for _, n := range b.Nodes {
		for _, problem := range n.Problems {
			if problem.Code == debian.ProblemCode {
				p.Warnings = append(p.Warnings, fmt.Sprintf("%s: %s (%s)", n.Name, problem.What, problem.Fix))
			}
		}
		switch {
		case n.Name == b.Primary && n.Role == "primary" && n.State == string(failover.ServerUp):
			p.Primary = n.Name
		case n.Role == "witness", n.Streaming && n.Timeline == b.Timeline && n.State != "unknown":
		case n.State == "unknown":
			p.Waiting, p.away = append(p.Waiting, n.Name+": its companion does not report"), p.away+1
		case n.Reason != "":
			p.Waiting = append(p.Waiting, n.Name+": "+n.Reason)
		case b.Primary != "":
			p.Waiting = append(p.Waiting, n.Name+": it does not follow the primary yet")
		}
	}
	for _, text := range b.Warnings {
		p.Waiting = append(p.Waiting, "warning: "+text)
	}
	return p
}

// stageLine describes the stage of an upgrade.
func stageLine(u failover.Upgrade) string {
	switch u.Stage {
	case failover.UpgradeConverting:
		return fmt.Sprintf("converting: %s is upgraded from PostgreSQL %d to %d; writes wait", u.Node, u.From, u.To)
	case failover.UpgradeSwitching:
		return "switching: the replicas stop, and move their data aside"
	case failover.UpgradeTrial:
		return fmt.Sprintf("trial: the cluster has PostgreSQL %d since %s, and keeps the data of %d", u.To, u.Since.UTC().Format(time.RFC3339), u.From)
	case failover.UpgradeFinished:
		return fmt.Sprintf("finished: the cluster has PostgreSQL %d, and the nodes delete the data of %d", u.To, u.From)
	case failover.UpgradeRolledBack:
		return fmt.Sprintf("rolled back from PostgreSQL %d to %d: %s", u.To, u.From, u.Reason)
	}
	return "there has been no major upgrade"
}

func writeUpgrade(w io.Writer, p upgradeProgress) error {
	text := strings.Join(append([]string{stageLine(p.Upgrade)}, p.Waiting...), "\n") + "\n"
	if p.Primary != "" {
		text += p.Primary + " is the primary\n"
	}
	if p.Upgrade.Stage == failover.UpgradeTrial {
		text += "next: run vacuumdb --all --analyze-in-stages; with pgBackRest, run its stanza-upgrade and a full backup, because it archives nothing before\n" +
			"then: test your applications, and run helios upgrade finish or helios upgrade rollback\n"
	}
	if p.Upgrade.Stage == failover.UpgradeTrial || p.Upgrade.Stage == failover.UpgradeFinished {
		text += "helios doctor --dsn finds missing statistics, and collations whose version has changed\n"
	}
	if len(p.Warnings) > 0 {
		text += "warning: " + strings.Join(p.Warnings, "\nwarning: ") + "\n"
	}
	_, err := io.WriteString(cli.PlainText(w), text)
	return err
}

// orderUpgrade sends an order, and shows the progress until the cluster serves in the stage want.
func (c *companion) orderUpgrade(ctx context.Context, s cli.Streams, want failover.UpgradeStage, do func() (*api.Done, error)) error {
	done, err := repeat(ctx, c.timeout, mayPass, do)
	if err != nil {
		return err
	}
	p, err := c.followUpgrade(ctx, cli.PlainText(s.Err), done.Epoch, want)
	switch {
	case err != nil:
		return err
	case p.Upgrade.Stage == failover.UpgradeRolledBack && want != failover.UpgradeRolledBack:
		return cli.Failed(fmt.Errorf("%s: the upgrade was rolled back: %s", c.name, p.Upgrade.Reason), "remove the cause, and start the upgrade again")
	case c.asJSON:
		return cli.WriteJSON(s.Out, p)
	}
	return writeUpgrade(s.Out, p)
}

// upgradePatience is how long a command waits for companions that do not answer or report. They start again
// when their data is exchanged.
const upgradePatience = 30 * time.Second

// followUpgrade prints each change until the cluster serves again, in the given epoch or a later one.
func (c *companion) followUpgrade(ctx context.Context, w io.Writer, epoch failover.Epoch, want failover.UpgradeStage) (upgradeProgress, error) {
	var shown []string
	for answered, changed := time.Now(), time.Now(); ; {
		o, err := c.client.Cluster(ctx)
		if err != nil && (!mayPass(err) || time.Since(answered) > upgradePatience) {
			return upgradeProgress{}, fmt.Errorf("the companions continue by themselves, but the progress is unknown: %w", err)
		}
		if err == nil {
			answered = time.Now()
		}
		if err == nil && o.Epoch >= epoch { // a companion that has just started applies old entries first
			p := progressOf(o)
			served := p.Primary != "" && !p.Upgrade.Offline() && (len(p.Waiting) == 0 || (len(p.Waiting) == p.away && time.Since(changed) > upgradePatience))
			if served || (p.Upgrade.Stage == failover.UpgradeFinished && want == failover.UpgradeFinished) {
				return p, nil
			}
			for _, line := range append([]string{stageLine(p.Upgrade)}, p.Waiting...) {
				if !slices.Contains(shown, line) {
					shown, changed = append(shown, line), time.Now()
					fmt.Fprintln(w, line)
				}
			}
		}
		if err := wait.For(ctx, 2*retryInterval); err != nil {
			return upgradeProgress{}, err
		}
	}
}
