package cli

import (
	"bufio"
	"context"
	"embed"
	"flag"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
)

// shells has the completion script of each shell. A script knows no command: it asks this program
// with "completion --candidates", so it stays right after an upgrade.
//
//go:embed shells
var shells embed.FS

// Completion returns the command that completes the command lines of the commands.
func Completion(commands func() []Command) Command {
	return Command{
		Name:    "completion",
		Args:    "bash|zsh|fish",
		Summary: "print the completion script for a shell",
		About: `The script completes commands, flags and their values. It contacts no companion. To load it, add
the line for your shell to ~/.bashrc, to ~/.zshrc after compinit, or to fish's config.fish:

  source <(helios completion bash)
  source <(helios completion zsh)
  helios completion fish | source`,
		Flags: func(fs *flag.FlagSet) Action {
			asked := fs.Bool("candidates", false, "for the scripts: print the completions of the last of the words after --")
			return func(_ context.Context, s Streams, args []string) error {
				if *asked && len(args) > 0 {
					return complete(commands(), args[:len(args)-1], args[len(args)-1]).write(s.Out)
				}
				script, err := shells.ReadFile("shells/helios." + strings.Join(args, " "))
				if err != nil {
					return UsageError("completion: want one of bash, zsh and fish", "helios help completion")
				}
				_, err = s.Out.Write(script)
				return err
			}
		},
	}
}

// The kinds of paths that a shell adds to the candidates.
const (
	noPaths     = "none"
	anyFiles    = "files"
	directories = "dirs"
)

// A candidate is a word that may be typed, with an optional description.
type candidate struct{ word, meaning string }

// An offer has the completions of one word.
type offer struct {
	paths      string
	candidates []candidate
}

// write writes the kind of paths on the first line, and then a line for each candidate: the word, and
// a tab before its description.
func (o offer) write(w io.Writer) error {
	out := bufio.NewWriter(w)
	fmt.Fprintln(out, o.paths)
	for _, c := range o.candidates {
		fmt.Fprintln(out, strings.TrimSpace(c.word+"\t"+strings.Join(strings.Fields(c.meaning), " ")))
	}
	return out.Flush()
}

// complete returns the completions of a word. before are the words between "helios" and that word.
func complete(all []Command, before []string, word string) offer {
	o := offerAfter(all, before, word)
	o.candidates = slices.DeleteFunc(o.candidates, func(c candidate) bool { return !strings.HasPrefix(c.word, word) })
	return o
}

// offerAfter returns all that may stand in the place of word.
func offerAfter(all []Command, before []string, word string) offer {
	if len(before) > 0 && before[0] == "help" {
		return offerCommands(all, before[1:])
	}
	if len(before) > 0 {
		if c, rest, err := findCommand(all, before); err == nil && c.Parts == nil {
			return c.offer(rest, word)
		}
	}
	return offerCommands(all, before)
}

// offerCommands returns the commands of the group that the words name.
func offerCommands(all []Command, words []string) offer {
	o := offer{paths: noPaths}
	if len(words) > 0 {
		group, _, err := findCommand(all, words)
		if err != nil {
			return o
		}
		all = group.Parts
	}
	for _, c := range all {
		o.candidates = append(o.candidates, candidate{c.Name[strings.LastIndex(c.Name, " ")+1:], c.Summary})
	}
	return o
}

// offer returns the flags, values or arguments that may follow the words after the command's name.
func (c *Command) offer(before []string, word string) offer {
	fs := c.flagSet()
	args := 0
	for i := 0; i < len(before); i++ {
		f := typedFlag(fs, before[i])
		switch {
		case before[i] == "--":
			return offerArgument(c.Args, args+len(before)-i-1)
		case !strings.HasPrefix(before[i], "-"):
			args++
		case f == nil || !takesValue(f):
		case i == len(before)-1:
			return offerValue(f, "")
		default:
			i++
		}
	}
	if name, _, valued := strings.Cut(word, "="); valued && typedFlag(fs, name) != nil {
		return offerValue(typedFlag(fs, name), name+"=")
	}
	if !strings.HasPrefix(word, "-") && c.Args != "" && !strings.HasPrefix(c.Args, "-") {
		return offerArgument(c.Args, args)
	}
	o := offer{paths: noPaths}
	fs.VisitAll(func(f *flag.Flag) {
		name, _, _ := strings.Cut(flagName(f), " ")
		_, meaning := flag.UnquoteUsage(f)
		o.candidates = append(o.candidates, candidate{name, meaning})
	})
	return o
}

// typedFlag returns the flag that a word such as --token-file names, or nil.
func typedFlag(fs *flag.FlagSet, word string) *flag.Flag {
	if !strings.HasPrefix(word, "-") {
		return nil
	}
	return fs.Lookup(strings.TrimLeft(underscored(fs, []string{word})[0], "-"))
}

// takesValue reports whether the word after the flag is its value.
func takesValue(f *flag.Flag) bool {
	b, is := f.Value.(interface{ IsBoolFlag() bool })
	return !is || !b.IsBoolFlag()
}

// choices matches the end of a flag's description that lists its values, as in "format: text | json".
var choices = regexp.MustCompile(`: (\w+(?: \| \w+)+)$`)

// offerValue returns the values of a flag, each after the prefix.
func offerValue(f *flag.Flag, prefix string) offer {
	listed := choices.FindStringSubmatch(f.Usage)
	if listed == nil {
		_, placeholder, _ := strings.Cut(flagName(f), " ")
		return offer{paths: pathsFor(placeholder)}
	}
	o := offer{paths: noPaths}
	for value := range strings.SplitSeq(listed[1], " | ") {
		o.candidates = append(o.candidates, candidate{word: prefix + value})
	}
	return o
}

// literals matches the words in lower case that begin an alternative of a usage line, as in "on|off NODE".
var literals = regexp.MustCompile(`(?:^|\|)[ \[]*([a-z]+)`)

// offerArgument returns the completions for the argument with that index, by the usage line.
func offerArgument(usage string, index int) offer {
	o := offer{paths: pathsFor(usage)}
	if index == 0 {
		for _, match := range literals.FindAllStringSubmatch(usage, -1) {
			o.candidates = append(o.candidates, candidate{word: match[1]})
		}
	}
	return o
}

// pathsFor returns the kind of paths that placeholders stand for. VALUE is any text, often a path.
func pathsFor(placeholders string) string {
	switch {
	case strings.Contains(placeholders, "FILE"), placeholders == "VALUE":
		return anyFiles
	case strings.Contains(placeholders, "DIR"):
		return directories
	}
	return noPaths
}
