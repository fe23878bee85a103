package cli

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"unicode/utf8"
)

// Man returns the command that writes the man pages of the commands.
func Man(commands func() []Command) Command {
	return Command{
		Name:    "man",
		Args:    "--dir DIR",
		Summary: "write the man pages",
		About: `Writes helios.1 and a page for each command, such as helios-wal-dump.1, with the text of helios help.
Pages that exist are replaced. They contain no date, so the same program always writes the same files.

  helios man --dir ~/.local/share/man/man1`,
		Flags: func(fs *flag.FlagSet) Action {
			dir := fs.String("dir", "", "`DIR` for the pages; created if it is missing")
			return func(_ context.Context, _ Streams, args []string) error {
				if *dir == "" || len(args) > 0 {
					return UsageError("man: want --dir DIR and no arguments", "helios help man")
				}
				program := Command{Args: programArgs, Summary: "run and operate the companions of a PostgreSQL cluster", About: programAbout, Parts: commands()}
				err := os.MkdirAll(*dir, 0o755) //nolint:gosec // all users read man pages
				if err == nil {
					err = program.writePages(*dir)
				}
				if err != nil {
					return Failed(fmt.Errorf("man: %w", err), "give a directory that you may write to")
				}
				return nil
			}
		},
	}
}

// writePages writes the pages of a command and of its subcommands.
func (c *Command) writePages(dir string) error {
	if err := os.WriteFile(filepath.Join(dir, c.pageName()+".1"), []byte(c.page()), 0o644); err != nil { //nolint:gosec // all users read man pages
		return err
	}
	for _, part := range c.Parts {
		if err := part.writePages(dir); err != nil {
			return err
		}
	}
	return nil
}

// pageName returns a name such as "helios-wal-dump". The command without a name is the program.
func (c *Command) pageName() string {
	return strings.Join(strings.Fields("helios "+c.Name), "-")
}

// page returns the man page of a command, in the macros of groff_man(7).
func (c *Command) page() string {
	var b strings.Builder
	fs, name := c.flagSet(), roff(c.pageName())
	// Hyphenation would split the names of flags and settings.
	fmt.Fprintf(&b, ".TH %s 1 \"\" helios \"helios manual\"\n.nh\n.ad l\n", strings.ToUpper(name))
	fmt.Fprintf(&b, ".SH NAME\n%s \\- %s\n.SH SYNOPSIS\n%s\n.SH DESCRIPTION\n", name, roff(c.Summary), roff(c.usage(fs)))
	writeParagraphs(&b, c.About)
	if c.Parts != nil {
		b.WriteString(".SH COMMANDS\n")
	}
	for _, part := range c.Parts {
		fmt.Fprintf(&b, ".TP\n.BR %s (1)\n%s\n", roff(part.pageName()), roff(part.Summary))
	}
	if hasFlags(fs) {
		b.WriteString(".SH OPTIONS\n")
	}
	fs.VisitAll(func(f *flag.Flag) { fmt.Fprintf(&b, ".TP\n\\fB%s\\fR\n%s\n", roff(flagName(f)), roff(flagMeaning(f))) })
	fmt.Fprintf(&b, ".SH EXIT STATUS\n%s\n", roff(exitCodes))
	if c.Name != "" {
		b.WriteString(".SH SEE ALSO\n.BR helios (1)\n")
	}
	return b.String()
}

// writeParagraphs writes the text of a help. Indented lines are examples or tables, and keep their form.
func writeParagraphs(b *strings.Builder, text string) {
	for i, paragraph := range strings.Split(strings.TrimSpace(text), "\n\n") {
		if i > 0 {
			b.WriteString(".PP\n")
		}
		filling := true
		for line := range strings.SplitSeq(paragraph, "\n") {
			switch indented := strings.HasPrefix(line, " "); {
			case indented && filling:
				b.WriteString(".nf\n")
				filling = false
			case !indented && !filling:
				b.WriteString(".fi\n")
				filling = true
			}
			b.WriteString(roff(line) + "\n")
		}
		if !filling {
			b.WriteString(".fi\n")
		}
	}
}

// roffNames has the characters that roff would interpret, or print in a form that a shell does not
// accept. The names are those of groff_char(7).
var roffNames = map[rune]string{'\\': `\e`, '-': `\-`, '\'': `\(aq`, '"': `\(dq`, '`': `\(ga`, '~': `\(ti`, '^': `\(ha`, '…': "..."}

// roff returns text that roff prints as it is. The result is ASCII.
func roff(text string) string {
	var b strings.Builder
	start := true
	for _, r := range text {
		if start && (r == '.' || r == '…') {
			b.WriteString(`\&`) // a dot would begin a request
		}
		switch name, named := roffNames[r]; {
		case named:
			b.WriteString(name)
		case r >= utf8.RuneSelf:
			fmt.Fprintf(&b, `\[u%04X]`, r)
		default:
			b.WriteRune(r)
		}
		start = r == '\n'
	}
	return b.String()
}
