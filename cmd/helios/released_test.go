package main

import (
	"flag"
	"maps"
	"strconv"
	"testing"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/testkit/released"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// addCommands adds commands with their flags and subcommands.
func addCommands(to released.Entries, all []cli.Command) {
	for _, c := range all {
		name := "helios " + c.Name
		to[name] = "command"
		addCommands(to, c.Parts)
		if c.Parts != nil {
			continue
		}
		flags := cli.NewFlagSet(c.Name)
		c.Flags(flags)
		flags.VisitAll(func(f *flag.Flag) { maps.Copy(to, released.Setting(name+" --"+f.Name, "", f.Value.Set)) })
	}
}

func TestReleasedCommandsStay(t *testing.T) {
	tier.Quick(t)
	now := released.Entries{}
	addCommands(now, commands())
	for meaning, code := range map[string]int{
		"all is well": cli.ExitOK, "something is not well": cli.ExitFailed, "the command line is wrong": cli.ExitUsage, "no companion answers": cli.ExitAway,
		"a companion refused": cli.ExitRefused, "interrupted": cli.ExitInterrupted,
	} {
		now["exit code "+strconv.Itoa(code)] = meaning
	}
	released.Check(t, "../../api/command.txt", now)
}
