package cli

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
)

// Exit codes.
const (
	ExitOK          = 0
	ExitFailed      = 1
	ExitUsage       = 2
	ExitAway        = 3   // no companion could be reached
	ExitRefused     = 4   // a companion has refused the request
	ExitInterrupted = 130 // the exit code that shells use after Ctrl-C
)

// Streams are the input and output of a command.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
}

// A Command is one subcommand.
type Command struct {
	Name    string // includes the name of its group, as in "wal dump"
	Args    string // arguments in the usage line, after the flags; "" for none
	Summary string // one phrase
	About   string // text of the help below the usage line
	// Flags declares the command's flags and returns its action. The action gets the
	// arguments that are no flags.
	Flags func(*flag.FlagSet) Action
	Parts []Command // subcommands; a command with parts has no flags and no action

	Topic    string            // heading under which the help lists it
	Harmless bool              // it may be suggested after a typing error
	Hints    map[string]string // for unknown commands with a similar meaning, by their last word
}

// Under returns commands that the help lists under one heading.
func Under(topic string, commands ...Command) []Command {
	for i := range commands {
		commands[i].Topic = topic
	}
	return commands
}

// Action executes a command.
type Action func(ctx context.Context, s Streams, args []string) error

// Run executes one command line and returns the exit code.
func Run(ctx context.Context, all []Command, args []string, s Streams) int {
	err := dispatch(ctx, all, args, s)
	if err == nil {
		return ExitOK
	}
	f, ok := errors.AsType[*ExitError](err)
	if !ok {
		f = &ExitError{Code: ExitFailed, Err: err}
	}
	f.print(s.Err)
	return f.Code
}

// dispatch finds the command, parses its flags and executes it.
func dispatch(ctx context.Context, all []Command, args []string, s Streams) error {
	switch {
	case len(args) == 0:
		return cmp.Or(listCommands(s.Err, all), UsageError("no command given", ""))
	case isHelp(args[0]):
		args[0] = "help"
	case args[0] == "--version" || args[0] == "-version" || args[0] == "-V":
		args[0] = "version"
	}
	c, args, err := findCommand(all, args)
	switch {
	case err != nil:
		return err
	case c.Parts != nil && len(args) > 0 && isHelp(args[0]):
		return c.help(s.Out)
	case c.Parts != nil:
		return UsageError(c.Name+": needs a subcommand", "helios help "+c.Name+" lists them")
	}
	fs := NewFlagSet(c.Name)
	do := c.Flags(fs)
	rest, err := parseFlags(fs, args)
	switch {
	case errors.Is(err, flag.ErrHelp):
		return c.help(s.Out)
	case err != nil:
		return UsageError(c.Name+": "+err.Error(), "helios help "+c.Name)
	}
	return do(ctx, s, rest)
}

// isHelp reports whether arg is a flag that asks for help.
func isHelp(arg string) bool { return arg == "-h" || arg == "-help" || arg == "--help" }

// NewFlagSet returns an empty flag set that returns errors and prints nothing.
func NewFlagSet(name string) *flag.FlagSet {
	fs := flag.NewFlagSet(name, flag.ContinueOnError)
	fs.SetOutput(io.Discard)
	fs.Usage = func() {}
	return fs
}

// parseFlags parses flags at any position among the arguments, and returns the other
// arguments. After "--" there are no flags. Text with white space is no flag either, such
// as an SQL statement that begins with a comment, unless it begins with a declared flag and =.
func parseFlags(fs *flag.FlagSet, args []string) (rest []string, err error) {
	args = underscored(fs, args)
	for len(args) > 0 {
		name, _, _ := strings.Cut(args[0], "=")
		switch first := args[0]; {
		case first == "--":
			return append(rest, args[1:]...), nil
		case !strings.HasPrefix(first, "-"), first == "-", strings.ContainsAny(first, " \t\r\n") && typedFlag(fs, name) == nil:
			rest, args = append(rest, first), args[1:]
			continue
		}
		if err := fs.Parse(args); err != nil {
			return nil, err
		}
		if at := len(args) - fs.NArg(); args[at-1] == "--" {
			return append(rest, fs.Args()...), nil
		}
		args = fs.Args()
	}
	return rest, nil
}

// underscored replaces dashes in the names of flags by underscores: --token-file becomes
// --token_file. It changes only names that are declared with underscores.
func underscored(fs *flag.FlagSet, args []string) []string {
	args = slices.Clone(args)
	for i, arg := range args {
		if arg == "--" {
			break
		}
		word := strings.TrimLeft(arg, "-")
		name, value, valued := strings.Cut(word, "=")
		declared := strings.ReplaceAll(name, "-", "_")
		if word == arg || declared == name || fs.Lookup(name) != nil || fs.Lookup(declared) == nil {
			continue
		}
		args[i] = arg[:len(arg)-len(word)] + declared
		if valued {
			args[i] += "=" + value
		}
	}
	return args
}

// An ExitError is an error with its exit code and a hint.
type ExitError struct {
	Code int
	Err  error
	Hint string // "" for none
}

// Error returns the text of the error.
func (f *ExitError) Error() string { return f.Err.Error() }

// Unwrap returns the error.
func (f *ExitError) Unwrap() error { return f.Err }

// print writes the failure for users. The error is always one line.
func (f *ExitError) print(w io.Writer) {
	w = PlainText(w)
	text := strings.ReplaceAll(f.Err.Error(), "\n", "; ")
	fmt.Fprintf(w, "helios: %s\n", strings.TrimPrefix(text, "helios: "))
	if f.Hint != "" {
		fmt.Fprintf(w, "hint: %s\n", f.Hint)
	}
}

// UsageError returns the error for a wrong command line.
func UsageError(what, hint string) error {
	return &ExitError{Code: ExitUsage, Err: errors.New(what), Hint: hint}
}

// Failed returns the error for a command that could not do its work.
func Failed(err error, hint string) error {
	return &ExitError{Code: ExitFailed, Err: err, Hint: hint}
}

// Unprefixed removes the prefix "helios: " from an error of the driver, because this program adds the
// same prefix.
func Unprefixed(err error) error {
	if text, ok := strings.CutPrefix(err.Error(), "helios: "); ok {
		return errors.New(text)
	}
	return err
}

// HintNoPostgres is the hint if PostgreSQL is not installed.
const HintNoPostgres = `run "make setup", or give the directory of its programs in HELIOS_PG_BIN`

// NoPostgres says where PostgreSQL was searched for.
func NoPostgres() error {
	if dir := os.Getenv("HELIOS_PG_BIN"); dir != "" {
		return fmt.Errorf("no PostgreSQL in HELIOS_PG_BIN=%s", dir)
	}
	return errors.New("no PostgreSQL on this machine")
}
