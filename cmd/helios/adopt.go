package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/server"
	"github.com/heliosdb/helios/server/config"
)

// writePreview prints what a companion would do with the server that it finds. It returns an error if
// the companion would refuse the server.
func writePreview(ctx context.Context, s cli.Streams, cfg config.Config, log *slog.Logger) error {
	if cfg.Witness {
		return cli.UsageError("server: --check: a witness has no PostgreSQL", "helios help server")
	}
	p, err := server.Check(ctx, cfg, log)
	if err != nil {
		return cli.Failed(fmt.Errorf("server: --check: %w", err), "")
	}
	if !p.Exists {
		_, err := fmt.Fprintf(s.Out, "%s has no data: a new server would be created there, or cloned with --join\n", cfg.PGData)
		return err
	}
	if err := writeChanges(s.Out, p.Changes); err != nil {
		return err
	}
	fatal := 0
	for _, o := range p.Problems {
		kind := "note"
		if o.Fatal {
			kind = "problem"
			fatal++
		}
		fmt.Fprintf(s.Out, "%s  %s\n", kind, o.What)
		if o.Remedy != "" {
			fmt.Fprintf(s.Out, "    do:  %s\n", o.Remedy)
		}
	}
	if fatal > 0 {
		return cli.Failed(fmt.Errorf("server: --check: the companion would refuse this server because of %s", cli.Count(fatal, "problem")), "")
	}
	return nil
}

// writeChanges prints the settings that a companion would change.
func writeChanges(w io.Writer, changes []server.SettingChange) error {
	if len(changes) == 0 {
		_, err := fmt.Fprintln(w, "no setting would change")
		return err
	}
	t := cli.NewTable("SETTING", "NOW", "THEN", "NOTE")
	for _, c := range changes {
		note := ""
		if c.Restart {
			note = "at the next start of PostgreSQL"
		}
		t.Add(cli.Cell{Text: c.Name}, cli.Cell{Text: cmp.Or(cli.Shorten(c.Now, 40), dash)}, cli.Cell{Text: cmp.Or(c.Then, dash)}, cli.Cell{Text: note})
	}
	return t.Write(w)
}

// leaveCommand returns a server to the configuration that it had without companions.
func leaveCommand() cli.Command {
	return cli.Command{
		Name:    "leave",
		Summary: "return PostgreSQL to its configuration from before helios",
		About: `Stop the companion first. Then run this command on the same machine, as the same user and with the
flags or the --config of helios server. PostgreSQL keeps running, and commits no longer wait for the
companion. Settings of postgresql.conf and ALTER SYSTEM are as before the server was adopted. Those
that need a restart take effect at the next one.

A primary can leave only if no other companion runs that could replace it. If the cluster goes on
without this node, run helios replicas remove there.`,
		Flags: func(fs *flag.FlagSet) cli.Action {
			loader := config.Register(fs)
			force := fs.Bool("force", false, "also on a primary if the other companions have not announced their stop")
			return func(ctx context.Context, s cli.Streams, args []string) error {
				if len(args) > 0 {
					return cli.UsageError(fmt.Sprintf("leave: unexpected argument %q", args[0]), "helios help leave")
				}
				return leave(ctx, s, loader, *force)
			}
		},
	}
}

func leave(ctx context.Context, s cli.Streams, loader *config.Loader, force bool) error {
	effective, err := loader.Load(os.Environ())
	if err != nil {
		return &cli.ExitError{Code: cli.ExitUsage, Err: fmt.Errorf("leave: %w", err), Hint: "use the flags or the --config of helios server"}
	}
	cfg := effective.Config
	withdraw := server.Withdraw
	if force {
		withdraw = server.ForceWithdraw
	}
	err = withdraw(ctx, cfg, newLog(s.Err, cfg.LogFormat, slog.LevelWarn))
	switch {
	case errors.Is(err, server.ErrRunning):
		return cli.Failed(fmt.Errorf("leave: the companion of %s is running: %w", cfg.Name, err), "stop it first")
	case err != nil:
		return cli.Failed(fmt.Errorf("leave: %w", err), "")
	}
	_, err = fmt.Fprintf(s.Out, "PostgreSQL in %s has its previous configuration; do not start the companion of %s again unless helios is to manage it\n", cfg.PGData, cfg.Name)
	return err
}
