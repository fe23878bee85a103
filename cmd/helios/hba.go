package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"strings"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/server/api"
)

// hbaCommand groups the commands for the rules of pg_hba.conf.
func hbaCommand() cli.Command {
	return cli.Command{
		Name:    "hba",
		Args:    "COMMAND",
		Summary: "show and change rules of pg_hba.conf on all nodes",
		About: `The cluster stores these rules. Each node puts them before its own rules for clients, if allow_hba is
on in its helios.conf. They cannot change how companions log in.`,
		Parts: []cli.Command{hbaShowCommand(), hbaAddCommand(), hbaRemoveCommand()},
	}
}

func hbaShowCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "hba show",
		Summary: "list the rules of the cluster, and the nodes that lack them",
		About:   "The nodes' own rules are not listed. Values of options that may be secrets are hidden.",
	}, func(_ *flag.FlagSet, c *companion) cli.Action {
		return show(c, func(ctx context.Context) (*api.HBA, error) { return c.client.HBA(ctx) }, writeHBA)
	})
}

func hbaAddCommand() cli.Command {
	return hbaOrder(cli.Command{
		Name:    "hba add",
		Args:    "RULE...",
		Summary: "add rules to pg_hba.conf of all nodes",
		About: `Each argument is one line of pg_hba.conf. The PostgreSQL of each node checks it first:

  helios hba add 'hostssl shop app 10.0.0.0/8 scram-sha-256'

With - as the only argument, the lines of the standard input are the rules.`,
	}, func(fs *flag.FlagSet) func([]string) api.HBAPatch {
		first := fs.Bool("first", false, "put the rules before the cluster's other rules, not after them")
		return func(rules []string) api.HBAPatch { return api.HBAPatch{Add: rules, First: *first} }
	})
}

func hbaRemoveCommand() cli.Command {
	return hbaOrder(cli.Command{
		Name:    "hba remove",
		Args:    "RULE...",
		Summary: "remove rules from pg_hba.conf of all nodes",
		About:   "Each argument is one rule, as it was added or as helios hba show prints it. Open sessions continue.",
	}, func(*flag.FlagSet) func([]string) api.HBAPatch {
		return func(rules []string) api.HBAPatch { return api.HBAPatch{Remove: rules} }
	})
}

// hbaOrder returns a command that changes rules, and prints them afterwards.
func hbaOrder(base cli.Command, bind func(*flag.FlagSet) func([]string) api.HBAPatch) cli.Command {
	return companionCommand(base, func(fs *flag.FlagSet, c *companion) cli.Action {
		patchOf, dryRun := bind(fs), dryRunFlag(fs)
		return func(ctx context.Context, s cli.Streams, args []string) error {
			rules, err := c.argumentsOrLines(s.In, args, base.Args)
			if err != nil {
				return err
			}
			if len(rules) > 1 && !strings.ContainsAny(rules[0], " \t") { // the words of one rule, without quotes around them
				rules = []string{strings.Join(rules, " ")}
			}
			patch := patchOf(rules)
			plan := func() (*api.Plan, error) { return c.client.PlanHBA(ctx, patch) }
			if *dryRun {
				return c.sendDryRun(ctx, s.Out, plan)
			}
			// A typing error in a rule to remove would leave access open, so it must not pass silently.
			for i, rule := range patch.Remove {
				if p, err := c.client.PlanHBA(ctx, api.HBAPatch{Remove: []string{rule}}); err == nil && len(p.Steps) == 0 {
					fmt.Fprintf(s.Err, "warning: argument %d is not a rule of the cluster, so it removes nothing\n", i+1)
				}
			}
			if err := c.repeatOrder(ctx, s.Err, func() (*api.Done, error) { return c.client.ChangeHBA(ctx, patch) }); err != nil {
				return err
			}
			return show(c, c.client.HBA, writeHBA)(ctx, s, nil)
		}
	})
}

// writeHBA writes the rules as lines of pg_hba.conf, and the rest as comments.
func writeHBA(w io.Writer, hba *api.HBA) error {
	var text strings.Builder
	for _, rule := range hba.Rules {
		text.WriteString(rule + "\n")
	}
	if len(hba.Rules) == 0 {
		text.WriteString("# the cluster stores no rules\n")
	}
	for _, n := range hba.Nodes {
		fmt.Fprintf(&text, "# %s: %s\n", n.Node, n.Reason)
	}
	_, err := io.WriteString(cli.PlainText(w), text.String())
	return err
}
