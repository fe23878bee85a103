package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/companion/confline"
	"github.com/heliosdb/helios/server"
	"github.com/heliosdb/helios/server/config"
)

// configCommand prints the configuration of a companion.
func configCommand() cli.Command {
	return cli.Command{
		Name:    "config",
		Args:    "",
		Summary: "print the configuration of helios server, with the source of each value",
		About: `It takes the flags of helios server, and reads the same environment and file. The output has
the format of helios.conf. The exit code is 1 if helios server would not start with it.

Settings of the cluster apply only to a new cluster; helios settings show prints those of a
running one.

` + threeKinds,
		Flags: func(fs *flag.FlagSet) cli.Action {
			asJSON := fs.Bool("json", false, "print a JSON array")
			sample := fs.Bool("sample", false, "print a helios.conf that explains all settings, and read no configuration")
			loader := config.Register(fs)
			return func(ctx context.Context, s cli.Streams, args []string) error {
				if len(args) > 0 {
					return cli.UsageError(fmt.Sprintf("config: unexpected argument %q", args[0]), hintKinds)
				}
				if *sample && *asJSON {
					return cli.UsageError("config: --sample contradicts --json", "remove one of them")
				}
				if *sample {
					return writeSample(s.Out)
				}
				return printConfig(ctx, s, loader, *asJSON)
			}
		},
	}
}

// printConfig prints the settings, even if they are invalid.
func printConfig(ctx context.Context, s cli.Streams, loader *config.Loader, asJSON bool) error {
	effective, err := loader.Load(os.Environ())
	if effective != nil {
		if err := writeConfig(s.Out, effective.Settings, asJSON); err != nil {
			return err
		}
		warn(s.Err, effective.Warnings)
	}
	if err == nil {
		err = server.CheckConfig(ctx, effective.Config)
	}
	if err != nil {
		return cli.Failed(fmt.Errorf("config: %w", err), hintForConfig(err, ""))
	}
	return nil
}

// warn prints warnings.
func warn(w io.Writer, warnings []string) {
	for _, text := range warnings {
		fmt.Fprintf(cli.PlainText(w), "warning: %s\n", text)
	}
}

// writeConfig prints the settings in the format of the configuration file, with the
// source of each value as a comment.
func writeConfig(w io.Writer, settings []config.Setting, asJSON bool) error {
	if asJSON {
		return cli.WriteJSON(w, settings)
	}
	width := 0
	for i := range settings {
		width = max(width, len(printableLine(&settings[i])))
	}
	for i := range settings {
		line := fmt.Sprintf("%-*s  # %s", width, printableLine(&settings[i]), cli.Printable(source(&settings[i])))
		if _, err := fmt.Fprintln(w, line); err != nil {
			return err
		}
	}
	return nil
}

// printableLine returns a setting as a line of the file. Characters that would control a terminal are
// written in octal, so that the line still has the same value.
func printableLine(s *config.Setting) string {
	if cli.Printable(s.Value) == s.Value {
		return s.Line()
	}
	var line strings.Builder
	for char := range strings.SplitSeq(s.Name+" = "+confline.Quote(s.Value), "") {
		if cli.Printable(char) == char {
			line.WriteString(char)
			continue
		}
		for _, b := range []byte(char) {
			fmt.Fprintf(&line, `\%03o`, b)
		}
	}
	return line.String()
}

// source describes the source of a value.
func source(s *config.Setting) string {
	from := s.From
	if s.Where != "" {
		from = s.Where
	} else if s.Value != s.Default {
		from = "derived from other settings"
	}
	if s.Scope == config.ScopeCluster {
		from += "; for a new cluster"
	}
	return from
}
