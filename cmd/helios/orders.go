package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
)

// An order is a function that sends an order to a companion.
type order func(ctx context.Context, args []string) (*api.Done, error)

// orderCommand returns a command that sends one order and prints the result.
func orderCommand(base cli.Command, bind func(*flag.FlagSet, *companion) order) cli.Command {
	return companionCommand(base, func(fs *flag.FlagSet, c *companion) cli.Action {
		do := bind(fs, c)
		return func(ctx context.Context, s cli.Streams, args []string) error {
			if base.Name == "promote" {
				c.nameLosses(ctx, s.Err)
			}
			return c.sendOrder(ctx, s.Out, func() (*api.Done, error) { return do(ctx, args) })
		}
	})
}

// sendOrder sends an order and prints the result. If there is no leader, it repeats the order until
// the time of --timeout has passed.
func (c *companion) sendOrder(ctx context.Context, w io.Writer, do func() (*api.Done, error)) error {
	began := time.Now()
	done, err := repeat(ctx, c.timeout, lacksLeader, do)
	if err != nil {
		return err
	}
	took := time.Since(began)
	c.catchUp(ctx, done)
	if c.asJSON {
		return cli.WriteJSON(w, done)
	}
	return writeDone(w, done, took)
}

// catchUpTimeout is how long catchUp waits until a companion has learned the result of an order
// from the leader.
const catchUpTimeout = 2 * time.Second

// catchUp updates the result of an order. The leader carries out the order, so the companion that
// received it may know only the first steps.
func (c *companion) catchUp(ctx context.Context, done *api.Done) {
	for began := time.Now(); done.Phase != failover.PhaseReady && time.Since(began) < catchUpTimeout; {
		if wait.For(ctx, retryInterval/2) != nil {
			return
		}
		if o, err := c.client.Cluster(ctx); err == nil && o.Epoch >= done.Epoch {
			done.Epoch, done.Phase, done.Primary, done.Paused = o.Epoch, o.Phase, o.Primary, o.Paused
		}
	}
}

// reinitOrder is the name of the only order that is answered before its work is done.
const reinitOrder = "reinit"

// cancelOrder is the name of the order of helios reinit --cancel.
const cancelOrder = "cancel_reinit"

// writeDone prints the state of the cluster after an order.
func writeDone(w io.Writer, d *api.Done, took time.Duration) error {
	text := "no node takes writes"
	switch {
	case d.Primary != "" && d.Phase == failover.PhaseReady:
		text = d.Primary + " is the primary"
	case d.Primary != "" && d.Phase == failover.PhaseElected:
		text = d.Primary + " is becoming the primary"
	}
	if d.Paused {
		text += "; the cluster is paused"
	}
	if d.Order == "resume" && d.Phase == failover.PhaseReady {
		text += "; if it has failed, a failover follows"
	}
	if d.Order == reinitOrder {
		_, err := fmt.Fprintf(cli.PlainText(w), "reinit has begun: epoch %d, %s; helios status shows the node as starting until the copy is complete\n", d.Epoch, text)
		return err
	}
	if d.Order == cancelOrder {
		_, err := fmt.Fprintf(cli.PlainText(w), "the clone is cancelled: epoch %d, %s\n", d.Epoch, text)
		return err
	}
	_, err := fmt.Fprintf(cli.PlainText(w), "%s done in %s: epoch %d, %s\n", d.Order, age(took), d.Epoch, text)
	return err
}

// lossTimeout limits the question that precedes a switchover.
const lossTimeout = 2 * time.Second

// nameLosses prints a warning for each thing that a switchover leaves behind.
func (c *companion) nameLosses(ctx context.Context, w io.Writer) {
	c.nameBoundSlots(ctx, w)
	ctx, cancel := context.WithTimeout(ctx, lossTimeout)
	defer cancel()
	plan, err := c.client.PlanSwitchover(ctx, "")
	if err != nil {
		return // the order that follows reports the error, and an earlier release has no such dry run
	}
	for _, step := range plan.Steps {
		if rows, ok := strings.CutPrefix(step, "lose the rows "); ok {
			fmt.Fprintln(cli.PlainText(w), "warning: a switchover loses the rows "+rows)
		}
	}
}

// nameBoundSlots prints a warning before the primary or its major version changes. The warning names the replication
// slots that exist only on the current primary.
func (c *companion) nameBoundSlots(ctx context.Context, w io.Writer) {
	o, err := c.client.Cluster(ctx)
	if err != nil {
		return // the order that follows reports the error
	}
	n, _ := reported(o.Bulletin, o.Primary)
	if len(n.BoundSlots) > 0 {
		fmt.Fprintf(w, "warning: replication slots stay behind on %s: %s; their clients must be set up again\n", n.Name, strings.Join(n.BoundSlots, ", "))
	}
}

// switchoverCommand hands the primary's role to another node.
func switchoverCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "switchover",
		Args:    "[NODE]",
		Summary: "hand the primary's role to another node without losing commits",
		About: `Without NODE the leader chooses the best candidate. Drivers delay writes meanwhile, so that
applications wait for a moment but see no errors. No commit is lost, but unlogged tables are
empty afterwards. If the primary does not stop in time, the switchover is cancelled.`,
	}, func(fs *flag.FlagSet, c *companion) cli.Action {
		to, dry := fs.String("to", "", "`NODE`, like the argument"), dryRunFlag(fs)
		force := fs.Bool("force", false, "switch over although the node lacks copies of logical replication slots")
		return func(ctx context.Context, s cli.Streams, args []string) error {
			node, err := c.optionalNode(args, *to)
			if err != nil {
				return err
			}
			if *dry {
				return c.sendDryRun(ctx, s.Out, func() (*api.Plan, error) { return c.client.PlanSwitchover(ctx, node) })
			}
			c.nameLosses(ctx, s.Err)
			order := c.client.Switchover
			if *force {
				order = c.client.ForceSwitchover
			}
			return c.sendOrder(ctx, s.Out, func() (*api.Done, error) { return order(ctx, node) })
		}
	})
}

// optionalNode returns the node that an argument or a flag names, or "" if there is none.
func (c *companion) optionalNode(args []string, byFlag string) (string, error) {
	switch {
	case len(args) == 0:
		return byFlag, nil
	case len(args) > 1 || (byFlag != "" && byFlag != args[0]):
		return "", c.usage("want one node at most")
	}
	return args[0], nil
}

// promoteCommand makes a node the primary.
func promoteCommand() cli.Command {
	return orderCommand(cli.Command{
		Name:    "promote",
		Args:    "NODE",
		Summary: "make a node the primary without losing commits",
		About: `It uses a switchover if the primary is up, and otherwise a failover. If the failover could
lose acknowledged commits, it is refused. In that case the only way is
helios failover --force.`,
	}, func(_ *flag.FlagSet, c *companion) order {
		return func(ctx context.Context, args []string) (*api.Done, error) {
			node, err := c.oneNode(args)
			if err != nil {
				return nil, err
			}
			return c.client.Promote(ctx, node)
		}
	})
}

// pauseCommand pauses automatic failover.
func pauseCommand() cli.Command {
	return orderCommand(cli.Command{
		Name:    "pause",
		Summary: "disable automatic failover until helios resume",
		About:   "The primary, replication and the measurement of lag continue.",
	}, func(_ *flag.FlagSet, c *companion) order {
		return func(ctx context.Context, args []string) (*api.Done, error) {
			if err := c.noArguments(args); err != nil {
				return nil, err
			}
			return c.client.Pause(ctx)
		}
	})
}

// resumeCommand ends a pause.
func resumeCommand() cli.Command {
	return orderCommand(cli.Command{
		Name:    "resume",
		Summary: "end a pause",
		About:   "If the primary has failed meanwhile, the failover begins at once.",
	}, func(_ *flag.FlagSet, c *companion) order {
		return func(ctx context.Context, args []string) (*api.Done, error) {
			if err := c.noArguments(args); err != nil {
				return nil, err
			}
			return c.client.Resume(ctx)
		}
	})
}

// maintenanceCommand starts or ends the maintenance of a node.
func maintenanceCommand() cli.Command {
	return orderCommand(cli.Command{
		Name:    "maintenance",
		Args:    "on|off NODE",
		Summary: "exclude a node from promotion and from synchronous replication, or end that",
		About: `A node in maintenance is not promoted, and commits do not wait for it, so it may be stopped.
If it is the primary, run helios switchover first.`,
	}, func(_ *flag.FlagSet, c *companion) order {
		return func(ctx context.Context, args []string) (*api.Done, error) {
			if len(args) != 2 || (args[0] != "on" && args[0] != "off") {
				return nil, c.usage("want on or off, and the name of one node")
			}
			return c.client.Maintenance(ctx, args[1], args[0] == "on")
		}
	})
}

// dismissCommand ends the findings about a lost slot.
func dismissCommand() cli.Command {
	return orderCommand(cli.Command{
		Name:    "dismiss",
		Args:    "SLOT",
		Summary: "end the findings slot_dropped and slot_ahead of a logical slot",
		About: `Run it when the consumer of the slot has the primary's data again, or is no longer needed.
The slot itself is not changed.`,
	}, func(_ *flag.FlagSet, c *companion) order {
		return func(ctx context.Context, args []string) (*api.Done, error) {
			if len(args) != 1 {
				return nil, c.usage("want the name of one slot")
			}
			return c.client.Dismiss(ctx, args[0])
		}
	})
}

// reinitCommand replaces a replica's data by a new copy.
func reinitCommand() cli.Command {
	return orderCommand(cli.Command{
		Name:    "reinit",
		Args:    "NODE",
		Summary: "replace a replica's data directory by a new copy of the primary's",
		About: `Use it for a replica that can no longer follow. The old data stays until the copy is complete,
so the node needs space for both; without it the order is refused. If the copy fails or is
cancelled, the replica runs with its old data again. The command returns when the copy has begun.
Replication slots that you have created on the replica are lost.`,
	}, func(fs *flag.FlagSet, c *companion) order {
		force := fs.Bool("force", false, "also if the node may have acknowledged commits that the primary lacks")
		cancel := fs.Bool("cancel", false, "end the clone of the node")
		return func(ctx context.Context, args []string) (*api.Done, error) {
			node, err := c.oneNode(args)
			switch {
			case err != nil:
				return nil, err
			case *force && *cancel:
				return nil, c.usage("want --force or --cancel, not both")
			case *force:
				return c.client.ForceReinit(ctx, node)
			case *cancel:
				return c.client.CancelReinit(ctx, node)
			}
			return c.client.Reinit(ctx, node)
		}
	})
}
