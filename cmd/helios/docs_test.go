package main

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/testkit/lint/readme"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/config"
)

func TestManualListsEveryCommand(t *testing.T) {
	tier.Quick(t)
	const page = "../../docs/reference/commands.md"
	common := flagItems(new(companion).flags)
	readme.CompareText(t, page, "common flags", strings.Join(common, ""))

	groups := []flagGroup{
		{"†", common},
		{"‡", flagItems(func(fs *flag.FlagSet) { config.Register(fs) })},
	}
	var text strings.Builder
	topic := ""
	for _, c := range commands() {
		if c.Topic != topic {
			topic = c.Topic
			fmt.Fprintf(&text, "\n## %s\n\n", topic)
		}
		writeCommand(&text, c, groups)
	}
	readme.CompareText(t, page, "commands", strings.TrimPrefix(text.String(), "\n"))
}

// A flagGroup is a set of flags that the manual explains once. A command that has them all gets the mark instead.
type flagGroup struct {
	mark  string
	items []string
}

// writeCommand writes a command, or each of its subcommands, as an item of a Markdown list.
func writeCommand(text *strings.Builder, c cli.Command, groups []flagGroup) {
	for _, part := range c.Parts {
		writeCommand(text, part, groups)
	}
	if c.Parts != nil {
		return
	}
	fmt.Fprintf(text, "- **`%s`**: %s", strings.TrimSpace(c.Name+" "+c.Args), c.Summary)
	items := flagItems(func(fs *flag.FlagSet) { c.Flags(fs) })
	for _, g := range groups {
		own := slices.DeleteFunc(slices.Clone(items), func(item string) bool { return slices.Contains(g.items, item) })
		if len(own)+len(g.items) == len(items) {
			items = own
			text.WriteString(" " + g.mark)
		}
	}
	text.WriteString("\n")
	for _, item := range items {
		text.WriteString("  " + item)
	}
}

// flagItems returns an item of a Markdown list for each flag that declare adds.
func flagItems(declare func(*flag.FlagSet)) []string {
	fs := cli.NewFlagSet("")
	declare(fs)
	escape := strings.NewReplacer("*", `\*`, "<", `\<`)
	var items []string
	fs.VisitAll(func(f *flag.Flag) {
		name := "--" + f.Name
		if len(f.Name) == 1 {
			name = "-" + f.Name
		}
		value, meaning := flag.UnquoteUsage(f)
		if own, is := f.Value.(interface{ Placeholder() string }); is {
			value = own.Placeholder()
		}
		if f.DefValue != "" && f.DefValue != "false" {
			meaning += " (" + f.DefValue + ")"
		}
		items = append(items, fmt.Sprintf("- `%s`: %s\n", strings.TrimSpace(name+" "+value), escape.Replace(meaning)))
	})
	return items
}
