package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/heliosdb/helios/internal/textfile"
)

// An argument comes from the command line, or is a line of the standard input.
type argument struct {
	text  string
	index int // its number on the command line, or 0
	line  int // its number in the input, or 0

	continues bool // the line before it ends with a backslash
}

// place names the argument without its text, which may have a secret.
func (a argument) place() string {
	if a.line > 0 {
		return fmt.Sprint("line ", a.line)
	}
	return fmt.Sprint("argument ", a.index)
}

func textsOf(args []argument) (texts []string) {
	for _, arg := range args {
		texts = append(texts, arg.text)
	}
	return texts
}

// maxInput limits the arguments on the standard input. The API accepts no larger order.
const maxInput = 64 << 10

// argumentsOrLines returns the arguments, or the lines of the input if the only argument is "-". It
// skips empty lines and comments.
func (c *companion) argumentsOrLines(in io.Reader, args []string, want string) (all []argument, err error) {
	for i, text := range args {
		all = append(all, argument{text: text, index: i + 1})
	}
	if slices.Equal(args, []string{"-"}) {
		if all, err = c.inputLines(in); err != nil {
			return nil, err
		}
	}
	if len(all) == 0 {
		return nil, c.usage("want " + want)
	}
	return all, nil
}

func (c *companion) inputLines(in io.Reader) (lines []argument, err error) {
	in, err = textfile.NewReader(in)
	if err != nil {
		return nil, textfile.Named("standard input", err)
	}
	text, err := io.ReadAll(io.LimitReader(in, maxInput+1))
	switch {
	case err != nil:
		return nil, textfile.Named("standard input", err)
	case len(text) > maxInput:
		return nil, c.usage(fmt.Sprintf("the input has more than %d bytes", maxInput))
	case slices.Contains(text, 0):
		return nil, textfile.Named("standard input", textfile.ErrBinary)
	}
	continues := false
	for i, line := range strings.Split(string(text), "\n") {
		if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
			lines = append(lines, argument{text: line, line: i + 1, continues: continues})
		}
		continues = strings.HasSuffix(line, `\`)
	}
	return lines, nil
}
