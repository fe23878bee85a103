package main

import (
	"context"
	"errors"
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
			for _, rule := range rules {
				if rule.continues { // also a comment (auth-pg-hba-conf.html)
					return c.usage(rule.place() + " continues the line before it, which ends with a backslash; join the two lines, or remove the backslash")
				}
			}
			if len(args) > 1 && !strings.ContainsAny(args[0], " \t") { // the words of one rule, without quotes around them
				rules = []argument{{text: strings.Join(args, " "), index: 1}}
			}
			patch := patchOf(textsOf(rules))
			plan := func(texts []string) (*api.Plan, error) { return c.client.PlanHBA(ctx, patchOf(texts)) }
			if *dryRun {
				return placeRefusal(c.sendDryRun(ctx, s.Out, func() (*api.Plan, error) { return plan(textsOf(rules)) }), rules, plan)
			}
			// A typing error in a rule to remove would leave access open, so it must not pass silently.
			for i, rule := range patch.Remove {
				if p, err := c.client.PlanHBA(ctx, api.HBAPatch{Remove: []string{rule}}); err == nil && len(p.Steps) == 0 {
					fmt.Fprintf(s.Err, "warning: %s is not a rule of the cluster, so it removes nothing\n", rules[i].place())
				}
			}
			if err := c.repeatOrder(ctx, s.Err, func() (*api.Done, error) { return c.client.ChangeHBA(ctx, patch) }); err != nil {
				return placeRefusal(err, rules, plan)
			}
			return show(c, c.client.HBA, writeHBA)(ctx, s, nil)
		}
	})
}

// validRule is a rule that matches no login. Only dry runs get it.
const validRule = "host helios_none helios_none 127.0.0.1/32 scram-sha-256"

// placeRefusal returns the refusal of the first rule that is refused, with its line. The companions do
// not tell which rule that is, so dry runs of the first rules find it. It returns err itself if the
// cause is not a rule.
func placeRefusal(err error, rules []argument, plan func([]string) (*api.Plan, error)) error {
	isRefusal := func(err error) bool {
		return errors.Is(err, &api.Error{Code: api.CodeRefused}) || errors.Is(err, &api.Error{Code: api.CodeBadRequest})
	}
	if !isRefusal(err) || (len(rules) == 1 && rules[0].line == 0) {
		return err
	}
	if _, other := plan([]string{validRule}); other != nil {
		return err
	}
	accepted, refused, reason := 0, len(rules), err // numbers of rules
	for refused-accepted > 1 {
		n := (accepted + refused) / 2
		switch _, answer := plan(textsOf(rules[:n])); {
		case answer == nil:
			accepted = n
		case isRefusal(answer):
			refused, reason = n, answer
		default:
			return err
		}
	}
	return fmt.Errorf("%s: %w", rules[accepted].place(), reason)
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
