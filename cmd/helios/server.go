package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/cmd/helios/internal/systemd"
	"github.com/heliosdb/helios/server"
	"github.com/heliosdb/helios/server/config"
)

// serverCommand runs a companion.
func serverCommand() cli.Command {
	return cli.Command{
		Name:    "server",
		Args:    "",
		Summary: "run the companion of a PostgreSQL server",
		About: `Run one companion for each PostgreSQL server. An example with three on one machine. Run the first
line and one of the others in each of three terminals:

  export HELIOS_PEERS=127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103
  helios server --name n1 --pgdata n1 --listen 127.0.0.1:7101 --postgres 127.0.0.1:5501
  helios server --name n2 --pgdata n2 --listen 127.0.0.1:7102 --postgres 127.0.0.1:5502
  helios server --name n3 --pgdata n3 --listen 127.0.0.1:7103 --postgres 127.0.0.1:5503

The companion joins the cluster of its --peers, or creates one together with them if none has one.
An empty --pgdata is filled: by initdb for a new cluster, otherwise by a clone. An existing server
in it is adopted. The companion's own files are in --state. If they exist, the companion returns to
its cluster.

Every flag can also be set by an environment variable, such as HELIOS_LEASE for --lease, and in the
file given with --config. helios config prints the resulting settings.

Before an existing server is adopted, --check shows what would change. The exit code is 1 if the
companion would refuse the server. helios leave returns it to its previous configuration.

SIGTERM and Ctrl-C stop the companion and leave PostgreSQL running. SIGHUP reloads log_level from
the file and the environment. Certificates are reloaded automatically. SIGUSR2 stops the whole node:
a primary hands over its role, and PostgreSQL is shut down.
See docs/cluster/overview.md for the operation of a cluster.`,
		Flags: func(fs *flag.FlagSet) cli.Action {
			r := &serverRun{loader: config.Register(fs)}
			fs.BoolVar(&r.check, "check", false, "print what the companion would change at the PostgreSQL server in --pgdata, and what prevents that; change nothing")
			return r.run
		},
	}
}

// serverRun is one run of the command.
type serverRun struct {
	check  bool
	loader *config.Loader
	level  slog.LevelVar
}

// run runs a companion until ctx ends or the process gets a signal.
func (r *serverRun) run(ctx context.Context, s cli.Streams, args []string) error {
	if len(args) > 0 {
		return cli.UsageError(fmt.Sprintf("server: unexpected argument %q", args[0]), "write flags for on and off as --witness or --auto_failover=off")
	}
	effective, err := r.loader.Load(os.Environ())
	if err != nil {
		return &cli.ExitError{Code: cli.ExitUsage, Err: fmt.Errorf("server: %w", err), Hint: hintForConfig(err, "helios config shows where each value comes from")}
	}
	cfg := effective.Config
	r.level.Set(cfg.LogLevel)
	log := newLog(s.Err, cfg.LogFormat, &r.level)
	for _, text := range effective.Warnings {
		log.WarnContext(ctx, "configuration", "warning", text)
	}
	if r.check {
		return writePreview(ctx, s, cfg, log)
	}
	running, stop := server.NotifyContext(ctx)
	defer stop()
	defer r.attend(running, stop, log, cfg)()
	err = server.Run(running, cfg, log)
	if err == nil || (running.Err() != nil && errors.Is(err, context.Canceled)) {
		return nil
	}
	return cli.Failed(fmt.Errorf("server: %w", err), "")
}

// newLog returns a logger with the configured format.
func newLog(w io.Writer, format config.LogFormat, level slog.Leveler) *slog.Logger {
	options := &slog.HandlerOptions{Level: level}
	if format == config.LogJSON {
		return slog.New(slog.NewJSONHandler(w, options))
	}
	return slog.New(slog.NewTextHandler(w, options))
}

// attend reloads settings on SIGHUP and notifies the service manager while the companion runs. The
// returned function ends both.
func (r *serverRun) attend(ctx context.Context, stop context.CancelFunc, log *slog.Logger, cfg config.Config) (done func()) {
	hangUps := make(chan os.Signal, 1)
	signal.Notify(hangUps, syscall.SIGHUP)
	var attending sync.WaitGroup
	attending.Go(func() { r.reloadOn(ctx, hangUps, log) })
	attending.Go(func() {
		if err := systemd.ReadyOnceOpen(ctx, cfg.Listen); err != nil && ctx.Err() == nil {
			log.WarnContext(ctx, "the service manager could not be notified", "error", err)
		}
	})
	told := context.AfterFunc(ctx, func() {
		log.InfoContext(ctx, "stopping")
		systemd.Notify(context.WithoutCancel(ctx), "STOPPING=1") //nolint:errcheck // the service manager notices the end anyway
	})
	return func() {
		told()
		stop()
		signal.Stop(hangUps)
		attending.Wait()
	}
}

// reloadOn reloads the settings that need no restart, at each signal until ctx ends.
func (r *serverRun) reloadOn(ctx context.Context, signals <-chan os.Signal, log *slog.Logger) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-signals:
		}
		effective, err := r.loader.Load(os.Environ())
		if err != nil {
			log.ErrorContext(ctx, "configuration not reloaded", "error", err)
			continue
		}
		r.level.Set(effective.Config.LogLevel)
		log.InfoContext(ctx, "configuration reloaded", "log_level", effective.Config.LogLevel)
	}
}
