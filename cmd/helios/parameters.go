package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/textfile"
	"github.com/heliosdb/helios/server/api"
)

// parametersCommand groups the commands for the parameters of PostgreSQL.
func parametersCommand() cli.Command {
	return cli.Command{
		Name:    "parameters",
		Args:    "COMMAND",
		Summary: "show and change parameters of PostgreSQL on all nodes",
		About: `The cluster stores these parameters, so nodes that are away or join later get them too. They take
precedence over postgresql.conf. ALTER SYSTEM on a node takes precedence over them.`,
		Parts: []cli.Command{parametersShowCommand(), parametersSetCommand(), parametersResetCommand()},
	}
}

func parametersShowCommand() cli.Command {
	return companionCommand(cli.Command{
		Name:    "parameters show",
		Summary: "list the parameters of the cluster, and where nodes differ",
		About:   "Values that may be secrets are hidden. SHOW on a node prints them.",
	}, func(_ *flag.FlagSet, c *companion) cli.Action {
		return show(c, func(ctx context.Context) (*api.Parameters, error) { return c.client.Parameters(ctx) }, writeParameters)
	})
}

func parametersSetCommand() cli.Command {
	return parametersOrder(cli.Command{
		Name:    "parameters set",
		Args:    "NAME=VALUE...",
		Summary: "set parameters of PostgreSQL on all nodes",
		About: `The PostgreSQL of each node checks the values first. All are changed together, or none:

  helios parameters set max_connections=200 work_mem=16MB

Parameters that name programs, libraries or files, or concern security, need allow_parameters in
helios.conf of every node. With - as the only argument, the lines of the standard input are the
arguments. This keeps secrets out of the list of processes.`,
	}, func(args []string) (api.ParametersPatch, error) {
		patch := api.ParametersPatch{Set: map[string]string{}}
		for i, arg := range args {
			name, value, ok := strings.Cut(arg, "=")
			name = strings.TrimSpace(name)
			if _, twice := patch.Set[name]; twice {
				return patch, fmt.Errorf("%q is named twice", name)
			}
			if !ok {
				return patch, fmt.Errorf("argument %d is not NAME=VALUE", i+1) // it may be a part of a secret
			}
			patch.Set[name] = value
		}
		return patch, nil
	})
}

func parametersResetCommand() cli.Command {
	return parametersOrder(cli.Command{
		Name:    "parameters reset",
		Args:    "NAME...",
		Summary: "remove parameters from the cluster",
		About:   "The value in each node's postgresql.conf applies again, or else the default.",
	}, func(args []string) (api.ParametersPatch, error) { return api.ParametersPatch{Reset: args}, nil })
}

// parametersOrder returns a command that changes parameters, and prints them afterwards.
func parametersOrder(base cli.Command, parse func([]string) (api.ParametersPatch, error)) cli.Command {
	return companionCommand(base, func(fs *flag.FlagSet, c *companion) cli.Action {
		dryRun := dryRunFlag(fs)
		return func(ctx context.Context, s cli.Streams, args []string) error {
			args, err := c.argumentsOrLines(s.In, args, base.Args)
			if err != nil {
				return err
			}
			patch, err := parse(args)
			if err != nil {
				return c.usage(err.Error())
			}
			if *dryRun {
				return c.sendDryRun(ctx, s.Out, func() (*api.Plan, error) { return c.client.PlanParameters(ctx, patch) })
			}
			if len(patch.Reset) > 0 {
				warnOfUnstored(ctx, c, s.Err, patch.Reset)
			}
			if err := c.repeatOrder(ctx, s.Err, func() (*api.Done, error) { return c.client.ChangeParameters(ctx, patch) }); err != nil {
				return err
			}
			return show(c, c.client.Parameters, writeParameters)(ctx, s, nil)
		}
	})
}

// warnOfUnstored warns of names that the cluster does not store. They are no error, so that a reset can
// be repeated.
func warnOfUnstored(ctx context.Context, c *companion, w io.Writer, names []string) {
	stored, err := c.client.Parameters(ctx)
	if err != nil {
		return // the order reports it
	}
	for _, name := range names {
		if !slices.ContainsFunc(stored.Parameters, func(p api.Parameter) bool { return strings.EqualFold(p.Name, name) }) {
			fmt.Fprintf(w, "warning: the cluster does not store %q, so there is nothing to reset\n", name)
		}
	}
}

// maxInput limits the arguments on the standard input. The API accepts no larger order.
const maxInput = 64 << 10

// argumentsOrLines returns the arguments, or the lines of the input if the only argument is "-". It
// skips empty lines and comments.
func (c *companion) argumentsOrLines(in io.Reader, args []string, want string) ([]string, error) {
	if slices.Equal(args, []string{"-"}) {
		in, err := textfile.NewReader(in)
		if err != nil {
			return nil, textfile.Named("standard input", err)
		}
		text, err := io.ReadAll(io.LimitReader(in, maxInput+1))
		if err != nil {
			return nil, err
		}
		if len(text) > maxInput {
			return nil, c.usage(fmt.Sprintf("the input has more than %d bytes", maxInput))
		}
		args = nil
		for line := range strings.Lines(string(text)) {
			if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
				args = append(args, line)
			}
		}
	}
	if len(args) == 0 {
		return nil, c.usage("want " + want)
	}
	return args, nil
}

// orderPatience is how long repeatOrder tries if the leader is lost during an order.
const orderPatience = 30 * time.Second

// repeatOrder sends an order that changes the configuration of PostgreSQL. Such an order is safe to
// repeat, so repeatOrder does that if its outcome is unknown.
func (c *companion) repeatOrder(ctx context.Context, progress io.Writer, do func() (*api.Done, error)) error {
	say := func(text string) {
		if !c.asJSON {
			fmt.Fprintln(progress, text)
		}
	}
	say("checking the change on all nodes, then storing and applying it")
	_, err := repeat(ctx, c.timeout, lacksLeader, do)
	if isUnsettled(err) && !lacksLeader(err) {
		say("the outcome is unknown: repeating the order")
		_, err = repeat(ctx, orderPatience, isUnsettled, do)
	}
	return err
}

// writeParameters writes the stored parameters, the differences between nodes, and the next step.
func writeParameters(w io.Writer, p *api.Parameters) error {
	var rest strings.Builder
	if len(p.Parameters) == 0 {
		rest.WriteString("the cluster stores no parameters\n")
	} else if err := parameterTable(p.Parameters).Write(w); err != nil {
		return err
	}
	for _, d := range p.Differences {
		var values []string
		for _, node := range slices.Sorted(maps.Keys(d.Values)) {
			values = append(values, fmt.Sprintf("'%s' on %s", d.Values[node], node))
		}
		fmt.Fprintf(&rest, "%s differs between the nodes: %s\n", d.Name, strings.Join(values, ", "))
	}
	for _, n := range p.Unknown {
		fmt.Fprintf(&rest, "%s is unknown: %s\n", n.Node, n.Reason)
	}
	if len(p.Pending) > 0 {
		fmt.Fprintf(&rest, "a restart is pending on %s: run helios restart --pending\n", strings.Join(p.Pending, ", "))
	}
	_, err := io.WriteString(cli.PlainText(w), rest.String())
	return err
}

// parameterTable has a row for each parameter. Nodes that differ in the same way share a note.
func parameterTable(parameters []api.Parameter) *cli.Table {
	t := cli.NewTable("PARAMETER", "VALUE", "NOT IN EFFECT ON")
	for _, p := range parameters {
		var kinds, notes []string
		nodes := map[string][]string{}
		for _, n := range p.Nodes {
			kind := fmt.Sprintf("is '%s', %s", n.Value, n.Reason)
			if nodes[kind] = append(nodes[kind], n.Node); len(nodes[kind]) == 1 {
				kinds = append(kinds, kind)
			}
		}
		for _, kind := range kinds {
			notes = append(notes, strings.Join(nodes[kind], ", ")+": "+kind)
		}
		t.Add(cli.Cell{Text: p.Name}, cli.Cell{Text: p.Value}, cli.Cell{Text: strings.Join(notes, "; ")})
	}
	return t
}
