package waltools

import (
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"syscall"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/cmd/helios/internal/systemd"
	"github.com/heliosdb/helios/internal/tracker/standalone"
	"github.com/heliosdb/helios/server/config"
)

// walTrackCommand runs a tracker of tables.
func walTrackCommand() cli.Command {
	return cli.Command{
		Name:    "wal track",
		Args:    "--source DSN",
		Summary: "tell drivers the last commit of each table, for global reads",
		About: `With a tracker, a replica answers a global read as soon as it has the commits to the
tables of that read. Each companion has one. This command is for other clusters.
Give the drivers tracker=HOST:7102, and check that with helios ping.

DSN lists the servers, as in postgres://repl@db1,db2,db3. The tracker streams from the
primary and follows failovers. It confirms no commit, needs no slot, and stores nothing.
The user needs the REPLICATION attribute, and pg_hba.conf a line for the database
replication. Most cloud services do not allow that. Do not put the password into the
DSN: as with pg_receivewal, use PGPASSWORD or the password file.

Drivers learn when tables are written, but no names or rows. Without --token_file or
--tls_client_ca, --listen must be an address that only this machine can reach.

GET /health tells whether WAL arrives. GET /metrics is for Prometheus, and needs the token.

The tracker runs until it is interrupted. It does not start if all servers refuse its login.`,
		Flags: func(fs *flag.FlagSet) cli.Action {
			w := &walTrack{}
			fs.StringVar(&w.source, "source", "", "`DSN` of the servers to stream from")
			fs.StringVar(&w.listen, "listen", "127.0.0.1:7102", "`ADDR` on which drivers connect, host:port")
			fs.StringVar(&w.tokenFile, "token_file", "", "`FILE` with the token that drivers need, as their companion_token_file")
			fs.StringVar(&w.certs.cert, "tls_cert", "", "`FILE` with the certificate for TLS")
			fs.StringVar(&w.certs.key, "tls_key", "", "`FILE` with the key of --tls_cert")
			fs.StringVar(&w.certs.clientCA, "tls_client_ca", "", "`FILE` with the CA certificate for client certificates, which replace the token")
			fs.BoolVar(&w.quiet, "quiet", false, "log warnings and errors only")
			return w.run
		},
	}
}

// walTrack is one run of the command.
type walTrack struct {
	source, listen, tokenFile string
	certs                     certFiles
	quiet                     bool
}

// run runs the tracker until ctx ends or the process receives a signal.
func (w *walTrack) run(ctx context.Context, s cli.Streams, args []string) error {
	if len(args) > 0 {
		return cli.UsageError(fmt.Sprintf("wal track: unexpected argument %q", args[0]), "helios help wal track")
	}
	cfg, secure, err := w.configure()
	if err != nil {
		return &cli.ExitError{Code: cli.ExitUsage, Err: fmt.Errorf("wal track: %w", plainWAL(err)), Hint: "helios help wal track"}
	}
	cfg.Log = newLog(s.Err, w.quiet)
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", w.listen)
	if err != nil {
		return cli.Failed(fmt.Errorf("wal track: %w", err), "choose another address with --listen")
	}
	if tcp, ok := listener.Addr().(*net.TCPAddr); ok && !tcp.IP.IsLoopback() && cfg.Token == "" && w.certs.clientCA == "" {
		listener.Close() //nolint:errcheck // there were no connections yet
		return cli.UsageError(fmt.Sprintf("wal track: %s can be reached from other machines, and every client there would be served", tcp), "use --token_file or --tls_client_ca")
	}
	if refused, ok := errors.AsType[*standalone.RefusedError](standalone.CheckLogins(ctx, cfg)); ok {
		listener.Close() //nolint:errcheck // there were no connections yet
		return cli.Failed(fmt.Errorf("wal track: %w", refused), refused.Remedy)
	}
	if secure != nil {
		listener = tls.NewListener(listener, secure)
	}
	running, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg.Log.LogAttrs(ctx, slog.LevelInfo, "tracker started", slog.String("listen", listener.Addr().String()))
	if err := systemd.Notify(ctx, "READY=1"); err != nil {
		cfg.Log.InfoContext(ctx, "systemd was not told of the start", "error", err)
	}
	if err := standalone.Run(running, cfg, listener); running.Err() == nil {
		return cli.Failed(fmt.Errorf("wal track: %w", plainWAL(err)), "")
	}
	return nil
}

// configure returns the settings of the flags. secure is nil without TLS.
func (w *walTrack) configure() (cfg standalone.Config, secure *tls.Config, err error) {
	if w.source == "" {
		return cfg, nil, errors.New("no --source: name the servers to stream from")
	}
	cfg.Metrics, cfg.Renew = trackerMetrics, func() ([]*pgconn.Config, error) { return walSource(w.source) }
	cfg.Source, err = cfg.Renew()
	if err == nil && w.tokenFile != "" {
		cfg.Token, err = config.ReadToken(w.tokenFile)
	}
	if err != nil {
		return cfg, nil, err
	}
	secure, err = w.certs.config()
	if secure != nil && secure.ClientCAs != nil && cfg.Token == "" {
		secure.ClientAuth = tls.RequireAndVerifyClientCert
	}
	return cfg, secure, err
}
