package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/companion/confline"
	"github.com/heliosdb/helios/server/api"
)

// parametersCommand groups the commands for the parameters of PostgreSQL.
func parametersCommand() cli.Command {
	return cli.Command{
		Name:    "parameters",
		Args:    "COMMAND",
		Summary: "show and change parameters of PostgreSQL on all nodes",
		About: `The cluster stores these parameters, so nodes that are away or join later get them too. They take
precedence over postgresql.conf. ALTER SYSTEM on a node takes precedence over them.

` + threeKinds,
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
helios.conf of every node. With - as the only argument, the standard input has lines of
postgresql.conf, or NAME=VALUE. This keeps secrets out of the list of processes.

` + threeKinds,
	}, parametersToSet)
}

// parametersToSet returns the order for the arguments of parameters set. Of several lines for one
// parameter the last one counts, as in postgresql.conf, and the others get a warning.
func parametersToSet(args []argument, warnings io.Writer) (api.ParametersPatch, error) {
	patch, places := api.ParametersPatch{Set: map[string]string{}}, map[string]string{}
	for _, arg := range args {
		name, value, err := parameterOf(arg)
		if err != nil {
			return patch, fmt.Errorf("%s %w", arg.place(), err)
		}
		if first, twice := places[strings.ToLower(name)]; twice {
			repeated := fmt.Errorf("%q is named twice, in %s and %s", name, first, arg.place())
			if arg.line == 0 {
				return patch, repeated
			}
			fmt.Fprintf(warnings, "warning: %v: the later line counts\n", repeated)
		}
		maps.DeleteFunc(patch.Set, func(earlier, _ string) bool { return strings.EqualFold(earlier, name) })
		patch.Set[name], places[strings.ToLower(name)] = value, arg.place()
	}
	return patch, nil
}

var (
	// assignment matches NAME=VALUE without blanks around the equals sign.
	assignment = regexp.MustCompile(`(?s)^([^\s=]*)=(|\S.*)$`)
	// plainValue matches the values that need no quotes in postgresql.conf (UNQUOTED_STRING, INTEGER and REAL in guc-file.l).
	plainValue = regexp.MustCompile(`^[\pL\pN_.:/+-]+$`)
	// quotedValue matches a line of postgresql.conf up to the opening quote.
	quotedValue = regexp.MustCompile(`^[^\s=#']+\s*=?\s*'`)
)

// parameterOf reads an argument or a line. The value of NAME=VALUE is taken as it is. Other forms, and
// lines with a value in quotes, are those of postgresql.conf. Errors quote nothing, because of secrets.
func parameterOf(arg argument) (name, value string, err error) {
	name, value, isPair := strings.Cut(arg.text, "=")
	isLine, isQuoted := arg.line > 0, quotedValue.MatchString(arg.text)
	switch literal := assignment.MatchString(arg.text); {
	case !isLine && !isPair:
		return "", "", errors.New("is not NAME=VALUE")
	case !isLine && name == strings.TrimRight(name, " \t"):
		return strings.TrimSpace(name), value, nil
	case !literal || isQuoted:
	case strings.Contains(value, "#"):
		return "", "", errors.New("is ambiguous: # may begin a comment or belong to the value; write NAME = 'VALUE'")
	case strings.IndexAny(value, "“”„‘’‚«»") == 0:
		return "", "", errors.New("has typographic quotes; write NAME = 'VALUE'")
	default:
		return name, value, nil
	}
	name, value, err = confline.Parse(arg.text)
	if err != nil || (!isQuoted && !plainValue.MatchString(value)) {
		return "", "", errors.New("is neither NAME=VALUE nor a line of postgresql.conf; write NAME = 'VALUE', and each quote in the value twice")
	}
	return name, value, nil
}

func parametersResetCommand() cli.Command {
	return parametersOrder(cli.Command{
		Name:    "parameters reset",
		Args:    "NAME...",
		Summary: "remove parameters from the cluster",
		About:   "The value in each node's postgresql.conf applies again, or else the default.",
	}, func(args []argument, _ io.Writer) (api.ParametersPatch, error) {
		return api.ParametersPatch{Reset: textsOf(args)}, nil
	})
}

// parametersOrder returns a command that changes parameters, and prints them afterwards.
func parametersOrder(base cli.Command, parse func(args []argument, warnings io.Writer) (api.ParametersPatch, error)) cli.Command {
	return companionCommand(base, func(fs *flag.FlagSet, c *companion) cli.Action {
		dryRun := dryRunFlag(fs)
		return func(ctx context.Context, s cli.Streams, args []string) error {
			given, err := c.argumentsOrLines(s.In, args, base.Args)
			if err != nil {
				return err
			}
			patch, err := parse(given, s.Err)
			if err != nil {
				return c.usage(err.Error())
			}
			if err := refuseSettings(c.name, slices.Concat(slices.Sorted(maps.Keys(patch.Set)), patch.Reset)); err != nil {
				return err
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
			nodes[kind] = append(nodes[kind], n.Node)
			if len(nodes[kind]) == 1 {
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
