package cli

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/heliosdb/helios/internal/spelling"
)

// Help returns the command that explains the commands, which include itself.
func Help(commands func() []Command) Command {
	return Command{
		Name:    "help",
		Args:    "[COMMAND]",
		Summary: "explain a command",
		About:   "Without a command it lists all commands.",
		Flags: func(*flag.FlagSet) Action {
			return func(_ context.Context, s Streams, args []string) error {
				if len(args) == 0 {
					return listCommands(s.Out, commands())
				}
				c, rest, err := findCommand(commands(), args)
				switch {
				case err != nil:
					return err
				case len(rest) > 0:
					return UsageError("help: one command at a time", "helios help "+args[0])
				}
				return c.help(s.Out)
			}
		},
	}
}

// What the help and the man pages say about the whole program.
const (
	programAbout = "helios is a database/sql driver for PostgreSQL clusters. This program runs its companion server, and shows what the driver does."
	programArgs  = "COMMAND [FLAGS] [ARGUMENTS]"
	exitCodes    = "0 success, 1 failure or a problem found,\n2 wrong command line, 3 no companion answers, 4 a companion refused, 130 interrupted."
)

// listCommands lists all commands.
func listCommands(w io.Writer, all []Command) error {
	fmt.Fprintf(w, "%s\n\nUsage: helios %s\n", programAbout, programArgs)
	if err := listAll(w, all); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, "\nhelios help COMMAND describes a command. Exit codes: %s\n", exitCodes)
	return err
}

// listAll writes a line for each command, and the heading of each topic.
func listAll(w io.Writer, all []Command) error {
	var text strings.Builder
	width, topic := 0, ""
	for _, c := range all {
		width = max(width, len(c.Name))
	}
	for _, c := range all {
		if c.Topic != topic {
			topic = c.Topic
			fmt.Fprintf(&text, "\n%s:\n", topic)
		}
		fmt.Fprintf(&text, "  %-*s  %s\n", width, c.Name, c.Summary)
	}
	_, err := io.WriteString(w, text.String())
	return err
}

// flagSet returns the flags of a command. A group has none.
func (c *Command) flagSet() *flag.FlagSet {
	fs := NewFlagSet(c.Name)
	if c.Parts == nil {
		c.Flags(fs)
	}
	return fs
}

// usage returns the form of the command line. fs has the command's flags.
func (c *Command) usage(fs *flag.FlagSet) string {
	usage := strings.TrimSpace("helios " + c.Name)
	if hasFlags(fs) {
		usage += " [FLAGS]"
	}
	return strings.TrimSpace(usage + " " + c.Args)
}

// help writes the description of a command and its flags.
func (c *Command) help(w io.Writer) error {
	fs := c.flagSet()
	fmt.Fprintf(w, "helios %s: %s.\n\nUsage: %s\n\n%s\n", c.Name, c.Summary, c.usage(fs), c.About)
	switch {
	case c.Parts != nil:
		fmt.Fprintln(w)
		return listAll(w, c.Parts)
	case !hasFlags(fs):
		return nil
	}
	fmt.Fprint(w, "\nFlags:\n")
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fs.VisitAll(func(f *flag.Flag) { fmt.Fprintf(table, "  %s\t%s\n", flagName(f), flagMeaning(f)) })
	return table.Flush()
}

func hasFlags(fs *flag.FlagSet) bool {
	found := false
	fs.VisitAll(func(*flag.Flag) { found = true })
	return found
}

// flagName returns a flag as it is typed, such as "--readers N".
func flagName(f *flag.Flag) string {
	dashes := "--"
	if len(f.Name) == 1 {
		dashes = "-"
	}
	value, _ := flag.UnquoteUsage(f)
	if own, is := f.Value.(interface{ Placeholder() string }); is {
		value = own.Placeholder()
	}
	return strings.TrimSpace(dashes + f.Name + " " + value)
}

// flagMeaning returns the description of a flag with its default.
func flagMeaning(f *flag.Flag) string {
	_, usage := flag.UnquoteUsage(f)
	if f.DefValue == "" || f.DefValue == "false" {
		return usage
	}
	return fmt.Sprintf("%s (%s)", usage, f.DefValue)
}

// findCommand returns the command that is named by the first words, and the remaining words.
func findCommand(all []Command, words []string) (c *Command, rest []string, err error) {
	c, err = findNamed(all, "", words[0])
	for rest = words[1:]; err == nil && c.Parts != nil && len(rest) > 0 && !isHelp(rest[0]); rest = rest[1:] {
		c, err = findNamed(c.Parts, c.Name, rest[0])
	}
	return c, rest, err
}

// findNamed finds a command by its name in a list. The list contains the subcommands of the group, or
// the top-level commands if group is "".
func findNamed(all []Command, group, word string) (*Command, error) {
	name := strings.TrimSpace(group + " " + word)
	if i := slices.IndexFunc(all, func(c Command) bool { return c.Name == name }); i >= 0 {
		return &all[i], nil
	}
	return nil, UsageError(fmt.Sprintf("unknown command %q", name), hintForUnknown(all, group, strings.ToLower(word)))
}

// hintForUnknown says what to use instead of a well-known word. For another word, it suggests the
// command with the most similar name, if that command is harmless.
func hintForUnknown(all []Command, group, word string) string {
	if i := slices.IndexFunc(all, func(c Command) bool { return c.Hints[word] != "" }); i >= 0 {
		return all[i].Hints[word]
	}
	name := strings.TrimSpace(group + " " + word)
	nearest := slices.MinFunc(all, func(a, b Command) int {
		return cmp.Compare(spelling.Distance(name, a.Name), spelling.Distance(name, b.Name))
	})
	if own := len(nearest.Name) - len(group); nearest.Harmless && spelling.Distance(name, nearest.Name) <= own/2 {
		return "did you mean helios " + nearest.Name + "?"
	}
	return strings.TrimSpace("helios help "+group) + " lists the commands"
}
