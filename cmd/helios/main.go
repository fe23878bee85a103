// Command helios runs the companion server and the commands to operate it. It also shows
// what the driver does with a cluster and with a statement.
//
// Every subcommand has its own file. A subcommand declares its flags, reads and writes only the
// streams it is given, and returns an error. The function run prints the error and chooses the exit
// code:
//
//	helios: <what>
//	hint: <next step>
//
// # Invariants
//
//   - Only main ends the process, so that every deferred clean-up has run.
//   - Results are written to the standard output, and everything else to the standard
//     error.
//   - Passwords are never printed.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/guard"
	"github.com/heliosdb/helios/internal/lab/walbench"
	"github.com/heliosdb/helios/server/zstd"
)

func main() {
	// A companion starts this program again as the guard of its server.
	if code, is := guard.Child(); is {
		os.Exit(code)
	}
	// The relay benchmark runs parts of its work in child processes, which are this program.
	if code, is := walbench.Child(zstd.Codec{}); is {
		os.Exit(code)
	}
	os.Exit(run(context.Background(), os.Args[1:], streams{in: os.Stdin, out: os.Stdout, err: os.Stderr}))
}

// Exit codes.
const (
	exitOK          = 0
	exitFailed      = 1
	exitUsage       = 2
	exitAway        = 3   // no companion could be reached
	exitRefused     = 4   // a companion has refused the request
	exitInterrupted = 130 // the exit code that shells use after Ctrl-C
)

// streams are the input and output of a command.
type streams struct {
	in       io.Reader
	out, err io.Writer
}

// A command is one subcommand.
type command struct {
	name    string // includes the name of its group, as in "wal dump"
	args    string // arguments in the usage line, after the flags; "" for none
	summary string // one phrase
	about   string // text of the help below the usage line
	// flags declares the command's flags and returns its action. The action gets the
	// arguments that are no flags.
	flags func(*flag.FlagSet) action
	parts []command // subcommands; a command with parts has no flags and no action
}

// action executes a command.
type action func(ctx context.Context, s streams, args []string) error

// commands returns all commands in the order of the help. It cannot be a variable, because the
// command "help" uses it: the variable would depend on itself.
func commands() []command {
	return []command{
		serverCommand(), statusCommand(), watchCommand(), topologyCommand(), lagCommand(), historyCommand(),
		switchoverCommand(), promoteCommand(), failoverCommand(), pauseCommand(), resumeCommand(), maintenanceCommand(),
		settingsCommand(), replicasCommand(), reinitCommand(), leaveCommand(), doctorCommand(), configCommand(), certCommand(),
		demoCommand(), routeCommand(), pingCommand(), benchCommand(), walCommand(), versionCommand(), helpCommand(),
	}
}

// run executes one command line and returns the exit code.
func run(ctx context.Context, args []string, s streams) int {
	err := dispatch(ctx, args, s)
	if err == nil {
		return exitOK
	}
	f, ok := errors.AsType[*failure](err)
	if !ok {
		f = &failure{code: exitFailed, err: err}
	}
	f.print(s.err)
	return f.code
}

// dispatch finds the command, parses its flags and executes it.
func dispatch(ctx context.Context, args []string, s streams) error {
	if len(args) == 0 {
		return usageError("no command given", "helios help lists the commands")
	}
	if isHelp(args[0]) {
		args[0] = "help"
	}
	c, args, err := findCommand(args)
	switch {
	case err != nil:
		return err
	case c.parts != nil && len(args) > 0 && isHelp(args[0]):
		return c.help(s.out)
	case c.parts != nil:
		return usageError(c.name+": needs a subcommand", "helios help "+c.name+" lists them")
	}
	fs := newFlagSet(c.name)
	do := c.flags(fs)
	rest, err := parseFlags(fs, args)
	switch {
	case errors.Is(err, flag.ErrHelp):
		return c.help(s.out)
	case err != nil:
		return usageError(c.name+": "+err.Error(), "helios help "+c.name)
	}
	return do(ctx, s, rest)
}

// isHelp reports whether arg is a flag that asks for help.
func isHelp(arg string) bool { return arg == "-h" || arg == "-help" || arg == "--help" }

// newFlagSet returns an empty flag set that returns errors and prints nothing.
func newFlagSet(name string) *flag.FlagSet {
	fs := flag.NewFlagSet(name, flag.ContinueOnError)
	fs.SetOutput(io.Discard)
	fs.Usage = func() {}
	return fs
}

// parseFlags parses flags at any position among the arguments, and returns the other
// arguments. After "--" there are no flags. Text with white space is no flag either, such
// as an SQL statement that begins with a comment.
func parseFlags(fs *flag.FlagSet, args []string) (rest []string, err error) {
	args = underscored(fs, args)
	for len(args) > 0 {
		switch first := args[0]; {
		case first == "--":
			return append(rest, args[1:]...), nil
		case !strings.HasPrefix(first, "-"), first == "-", strings.ContainsAny(first, " \t\r\n"):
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

// A failure is an error with its exit code and a hint.
type failure struct {
	code int
	err  error
	hint string // "" for none
}

// Error returns the text of the error.
func (f *failure) Error() string { return f.err.Error() }

// Unwrap returns the error.
func (f *failure) Unwrap() error { return f.err }

// print writes the failure for users. The error is always one line.
func (f *failure) print(w io.Writer) {
	w = plainText(w)
	text := strings.ReplaceAll(f.err.Error(), "\n", "; ")
	fmt.Fprintf(w, "helios: %s\n", strings.TrimPrefix(text, "helios: "))
	if f.hint != "" {
		fmt.Fprintf(w, "hint: %s\n", f.hint)
	}
}

// usageError returns the error for a wrong command line.
func usageError(what, hint string) error {
	return &failure{code: exitUsage, err: errors.New(what), hint: hint}
}

// failed returns the error for a command that could not do its work.
func failed(err error, hint string) error {
	return &failure{code: exitFailed, err: err, hint: hint}
}
