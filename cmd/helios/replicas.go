package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/config"
)

// replicasCommand groups the commands for the members of a cluster.
func replicasCommand() cli.Command {
	return cli.Command{
		Name:    "replicas",
		Args:    "COMMAND",
		Summary: "list, add and remove members of a cluster",
		About:   "A member is a companion with its PostgreSQL server, or a witness without one.",
		Parts:   []cli.Command{replicasListCommand(), replicasAddCommand(), replicasRemoveCommand()},
	}
}

// replicasListCommand lists the members.
func replicasListCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "replicas list",
		Summary: "list members with their addresses and settings",
		About:   "helios status shows their state.",
	}, func(_ *flag.FlagSet, c *companion) cli.Action {
		return func(ctx context.Context, s cli.Streams, args []string) error {
			if err := c.noArguments(args); err != nil {
				return err
			}
			overview, err := c.client.Cluster(ctx)
			switch {
			case err != nil:
				return err
			case c.asJSON:
				return cli.WriteJSON(s.Out, overview.Members)
			}
			return writeMembers(s.Out, overview)
		}
	})
}

// writeMembers writes a line for each member.
func writeMembers(w io.Writer, o *api.Overview) error {
	t := cli.NewTable("MEMBER", "COMPANION", "POSTGRES", "VOTES", "CANDIDATE", "SYNC", "PRIORITY", "ZONE")
	for _, m := range o.Members {
		t.Add(cli.Cell{Text: m.Name, Shade: boldIf(m.Name == o.Primary)}, cli.Cell{Text: m.Companion}, cli.Cell{Text: cmp.Or(m.Postgres, dash)},
			yes(!m.NonVoter), yes(m.Candidate()), yes(m.CanSync()), cli.Cell{Text: fmt.Sprint(m.Priority)}, cli.Cell{Text: cmp.Or(m.Zone, dash)})
	}
	return t.Write(w)
}

func yes(is bool) cli.Cell {
	if is {
		return cli.Cell{Text: "yes"}
	}
	return cli.Cell{Text: "no", Shade: cli.Dim}
}

// replicasAddCommand prints the command that adds a member.
func replicasAddCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "replicas add",
		Args:    "NAME",
		Summary: "print the command that adds a machine to the cluster",
		About: `A member adds itself: run the printed command on the new machine. It clones the primary's data
into --pgdata if that is empty. Printing the command changes nothing.`,
	}, func(fs *flag.FlagSet, c *companion) cli.Action {
		a := &addRun{companion: c}
		fs.StringVar(&a.pgdata, "pgdata", "", "data `DIR` on the new machine")
		fs.StringVar(&a.host, "host", "", "`HOST` at which the other members reach it")
		fs.BoolVar(&a.witness, "witness", false, "a member that only votes, without PostgreSQL")
		return a.run
	})
}

// addRun is one run of replicas add.
type addRun struct {
	companion    *companion
	pgdata, host string
	witness      bool
}

// run prints the command.
func (a *addRun) run(ctx context.Context, s cli.Streams, args []string) error {
	name, err := a.companion.oneNode(args)
	if err != nil {
		return err
	}
	overview, err := a.companion.client.Cluster(ctx)
	if err != nil {
		return err
	}
	for _, m := range overview.Members {
		if m.Name == name {
			return a.companion.usage(name + " already is a member; start its companion with the same flags as before")
		}
	}
	consent, err := a.consent(ctx)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(s.Out, a.command(name, overview, consent))
	return err
}

// consent returns the flags that a node needs for the parameters and rules that the cluster stores.
func (a *addRun) consent(ctx context.Context) (flags []string, err error) {
	if a.witness {
		return nil, nil
	}
	stored, err := a.companion.client.Parameters(ctx)
	if errors.Is(err, &api.Error{Code: api.CodeNotFound}) {
		return nil, nil // an earlier release stores none
	}
	if err != nil {
		return nil, err
	}
	var names []string
	for _, p := range stored.Parameters {
		if config.NeedsConsent(p.Name) {
			names = append(names, p.Name)
		}
	}
	if len(names) > 0 {
		flags = append(flags, "--allow_parameters", shellWord(strings.Join(names, ",")))
	}
	hba, err := a.companion.client.HBA(ctx)
	if err == nil && len(hba.Rules) > 0 {
		flags = append(flags, "--allow_hba")
	}
	return flags, err
}

// command returns the command line that makes a machine a member.
func (a *addRun) command(name string, o *api.Overview, consent []string) string {
	parts := []string{"helios", "server", "--name", shellWord(name)}
	if a.witness {
		parts = append(parts, "--witness", "--state", "/var/lib/helios/"+name)
	} else {
		parts = append(parts, "--pgdata", shellWord(cmp.Or(a.pgdata, "/var/lib/postgresql/"+name)))
	}
	if a.host != "" {
		parts = append(parts, "--listen", "0.0.0.0:7101", "--advertise", shellWord(a.host+":7101"))
	}
	if a.companion.options.TLS != nil {
		parts = append(parts, "--tls", "/etc/helios/tls")
	}
	if a.companion.options.Token != "" {
		parts = append(parts, "--token_file", "/etc/helios/token")
	}
	parts = append(parts, consent...)
	var peers []string
	for _, m := range o.Members {
		peers = append(peers, m.Companion)
	}
	return strings.Join(append(parts, "--peers", shellWord(strings.Join(peers, ","))), " ")
}

// shellWord quotes s for a shell if necessary.
func shellWord(s string) string {
	if s != "" && strings.Trim(strings.ToLower(s), "abcdefghijklmnopqrstuvwxyz0123456789_-./:,") == "" {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// replicasRemoveCommand removes a member permanently.
func replicasRemoveCommand() cli.Command {
	return orderCommand(cli.Command{
		Name:    "replicas remove",
		Args:    "NODE",
		Summary: "remove a member from the cluster permanently",
		About: `The member no longer votes, and commits no longer wait for it. Stop its companion first. The
primary cannot be removed before helios switchover, nor a member of the sync set before
helios maintenance on. The data of the member is not deleted.`,
	}, func(_ *flag.FlagSet, c *companion) order {
		return func(ctx context.Context, args []string) (*api.Done, error) {
			node, err := c.oneNode(args)
			if err != nil {
				return nil, err
			}
			return c.client.Remove(ctx, node)
		}
	})
}
