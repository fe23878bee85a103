package waltools

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/cmd/helios/internal/cli"
	"github.com/heliosdb/helios/internal/pgfiles"
	"github.com/heliosdb/helios/internal/textfile"
	"github.com/heliosdb/helios/server/config"
	"github.com/heliosdb/helios/server/zstd"
	"github.com/heliosdb/helios/wal/relay"
)

// walRelayCommand runs a relay.
func walRelayCommand() cli.Command {
	return cli.Command{
		Name:    "wal relay",
		Args:    "--source DSN",
		Summary: "stream WAL from one server to any number of standbys",
		About: `DSN is the server to stream from: postgres://repl@db1:5432, a list of hosts of which
the relay uses the primary, another relay, or helios://repl@db1,db2,db3. The user
needs the REPLICATION attribute. Do not put the password into the DSN: use
PGPASSWORD or the password file.

A standby streams through the relay if its primary_conninfo names the relay. Also
list the primary there, so that the standby can use it while the relay is down:

  primary_conninfo = 'host=relay,db1 port=5433,5432 user=repl application_name=s1'
  wal_retrieve_retry_interval = 500ms

Between two relays the WAL is compressed with LZ4, or with Zstandard on a slow link.

--acknowledge selects which positions the relay reports to the source. Synchronous
commits wait for them if synchronous_standby_names there lists --name:
  none             no positions
  receipt          WAL that is on disk in --spool_dir
  'ANY 1 (s1, s2)' WAL that one of the two standbys has

Without --users, only clients on this machine may subscribe, without a password.
Each line of that file has a user and a password, or the user's verifier from
pg_authid.rolpassword. With --tls_client_ca, a client certificate whose common name
is the user replaces the password of users that are not in the file. --require_tls
refuses connections without TLS.

The relay runs until it is interrupted. On SIGHUP it reads --users and the
certificates again. "helios wal stats" shows its status.`,
		Flags: func(fs *flag.FlagSet) cli.Action {
			w := &walRelay{cfg: relay.DefaultConfig()}
			w.cfg.Zstd = zstd.Codec{}
			fs.StringVar(&w.source, "source", "", "`DSN` of the server to stream from")
			fs.StringVar(&w.listen, "listen", "127.0.0.1:5433", "`ADDR` on which standbys connect, host:port")
			fs.StringVar(&w.cfg.Name, "name", w.cfg.Name, "application_`NAME` at the source")
			fs.Var(config.SizeOf(&w.cfg.BufferSize), "wal_buffer_size", "maximum `SIZE` of the WAL in memory, which is allocated as needed")
			fs.Var(config.SizeOf(&w.cfg.BatchSize), "wal_batch_size", "maximum `SIZE` of the WAL in one frame to another relay")
			fs.BoolVar(&w.cfg.Compression, "enable_compression", w.cfg.Compression, "ask a source that is a relay to compress where this saves time or traffic")
			fs.StringVar(&w.cfg.WALDir, "wal_dir", "", "`DIR` pg_wal of a server on this machine, from which older WAL is read")
			fs.StringVar(&w.cfg.SpoolDir, "spool_dir", "", "`DIR` in which WAL is stored; empty for none")
			fs.Var(config.SizeOf(&w.cfg.Keep), "wal_keep", "maximum `SIZE` of the WAL in --spool_dir")
			fs.TextVar(&w.cfg.Acknowledge, "acknowledge", w.cfg.Acknowledge, "`WHAT` to report to the source")
			fs.StringVar(&w.cfg.Slot, "slot", "", "`NAME` of a replication slot at the source that retains WAL for the standbys; it is created if necessary")
			fs.Var(config.SizeOf(&w.cfg.SlotLimit), "slot_limit", "maximum `SIZE` of the WAL that the slot retains")
			fs.DurationVar(&w.cfg.SenderTimeout, "wal_sender_timeout", w.cfg.SenderTimeout, "`DURATION` after which a silent standby is disconnected")
			fs.DurationVar(&w.cfg.SourceTimeout, "source_timeout", w.cfg.SourceTimeout, "`DURATION` after which the relay leaves a silent source")
			fs.DurationVar(&w.cfg.OrphanTimeout, "orphan_timeout", w.cfg.OrphanTimeout, "`DURATION` without a source after which standbys are refused")
			fs.DurationVar(&w.cfg.ShutdownGrace, "shutdown_grace", w.cfg.ShutdownGrace, "`DURATION` for which a source that shuts down may wait for confirmations")
			fs.DurationVar(&w.cfg.LagProbe, "lag_probe", w.cfg.LagProbe, "`DURATION` between status requests to a standby that has not applied everything")
			fs.StringVar(&w.users, "users", "", "`FILE` with the users that may subscribe; keep it secret")
			fs.StringVar(&w.certs.cert, "tls_cert", "", "`FILE` with the certificate for TLS")
			fs.StringVar(&w.certs.key, "tls_key", "", "`FILE` with the key of --tls_cert")
			fs.StringVar(&w.certs.clientCA, "tls_client_ca", "", "`FILE` with the CA certificate for client certificates")
			fs.BoolVar(&w.cfg.RequireTLS, "require_tls", false, "refuse connections without TLS")
			fs.BoolVar(&w.quiet, "quiet", false, "log warnings and errors only")
			return w.run
		},
	}
}

// walRelay is one run of the command.
type walRelay struct {
	cfg                   relay.Config
	source, listen, users string
	certs                 certFiles
	quiet                 bool
}

// run runs the relay until ctx ends or the process receives a signal.
func (w *walRelay) run(ctx context.Context, s cli.Streams, args []string) error {
	if len(args) > 0 {
		return cli.UsageError(fmt.Sprintf("wal relay: unexpected argument %q", args[0]), "helios help wal relay")
	}
	if err := w.configure(s.Err); err != nil {
		return &cli.ExitError{Code: cli.ExitUsage, Err: fmt.Errorf("wal relay: %w", plainWAL(err)), Hint: "helios help wal relay"}
	}
	r, err := relay.New(w.cfg)
	if err != nil {
		return &cli.ExitError{Code: cli.ExitUsage, Err: fmt.Errorf("wal relay: %w", plainWAL(err)), Hint: "helios help wal relay"}
	}
	var network net.ListenConfig
	listener, err := network.Listen(ctx, "tcp", w.listen)
	if err != nil {
		return cli.Failed(fmt.Errorf("wal relay: %w", err), "choose another address with --listen")
	}
	if err := w.checkExposure(listener); err != nil {
		listener.Close() //nolint:errcheck // there were no connections yet
		return err
	}
	running, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	hangUps := make(chan os.Signal, 1)
	signal.Notify(hangUps, syscall.SIGHUP)
	defer signal.Stop(hangUps)
	defer context.AfterFunc(running, func() { w.cfg.Log.InfoContext(ctx, "stopping") })()
	var reloading sync.WaitGroup
	defer reloading.Wait()
	defer stop()
	reloading.Go(func() { w.reloadOn(running, hangUps, r) })
	w.cfg.Log.InfoContext(ctx, "relay started", "listen", listener.Addr().String(), "acknowledge", w.cfg.Acknowledge.String())
	if err := r.Run(running, listener); running.Err() == nil {
		return cli.Failed(fmt.Errorf("wal relay: %w", plainWAL(err)), "")
	}
	return nil
}

// reloadOn reads users and certificates again after each signal, until ctx ends. After an
// error it keeps the old ones.
func (w *walRelay) reloadOn(ctx context.Context, signals <-chan os.Signal, r *relay.Relay) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-signals:
		}
		if err := w.reload(r); err != nil {
			w.cfg.Log.ErrorContext(ctx, "cannot reload users and certificates", "error", err)
		} else {
			w.cfg.Log.InfoContext(ctx, "reloaded users and certificates", "users", w.users, "certificate", w.certs.cert)
		}
	}
}

func (w *walRelay) reload(r *relay.Relay) error {
	if err := w.certs.load(); err != nil {
		return err
	}
	if w.users == "" {
		return nil
	}
	users, err := readUsers(w.users)
	if err != nil {
		return err
	}
	return r.SetUsers(users)
}

// plainWAL removes the prefix of the relay's errors, because the command adds its own.
func plainWAL(err error) error {
	if text, ok := strings.CutPrefix(err.Error(), "relay: "); ok {
		return errors.New(text)
	}
	return cli.Unprefixed(err)
}

// checkExposure returns an error if l accepts connections from other machines and clients need no
// authentication.
func (w *walRelay) checkExposure(l net.Listener) error {
	tcp, ok := l.Addr().(*net.TCPAddr)
	if !ok || tcp.IP.IsLoopback() || len(w.cfg.Users) > 0 || (w.cfg.TLS != nil && w.cfg.TLS.ClientCAs != nil) {
		return nil
	}
	return cli.UsageError(fmt.Sprintf("wal relay: %s can be reached from other machines, and every client there would get the WAL", l.Addr()),
		"use --users or --tls_client_ca")
}

// configure sets the configuration from the flags.
func (w *walRelay) configure(log io.Writer) error {
	w.cfg.Log = newLog(log, w.quiet)
	if w.source == "" {
		return errors.New("no --source: name the server to stream from")
	}
	var err error
	w.cfg.Source, err = walSource(w.source)
	if err != nil {
		return err
	}
	if w.users != "" {
		w.cfg.Users, err = readUsers(w.users)
		if err != nil {
			return err
		}
	}
	w.cfg.TLS, err = w.certs.config()
	return err
}

// newLog returns the logger of a command that runs until it is interrupted.
func newLog(to io.Writer, quiet bool) *slog.Logger {
	level := slog.LevelInfo
	if quiet {
		level = slog.LevelWarn
	}
	return slog.New(slog.NewTextHandler(to, &slog.HandlerOptions{Level: level}))
}

// walSource returns the connection settings of all servers in a DSN.
func walSource(dsn string) ([]*pgconn.Config, error) {
	if !strings.HasPrefix(dsn, "helios:") {
		return relay.ParseSource(dsn)
	}
	cfg, err := helios.ParseDSN(dsn)
	if err != nil {
		return nil, err
	}
	var source []*pgconn.Config
	for _, host := range cfg.Hosts {
		conf, err := replicationConfig(cfg, host)
		if err != nil {
			return nil, err
		}
		source = append(source, conf)
	}
	return source, nil
}

// replicationConfig returns the configuration for a replication connection to a host. It finds the password as relay.ParseSource does.
func replicationConfig(cfg *helios.Config, host helios.Host) (*pgconn.Config, error) {
	var conf *pgx.ConnConfig
	for _, database := range []string{pgfiles.ReplicationDatabase(cfg.Database), "replication", cfg.Database} {
		own := cfg.Clone()
		own.Database = database
		var err error
		if conf, err = own.ConnConfig(host); err != nil {
			return nil, err
		} else if conf.Password != "" {
			break
		}
	}
	return &conf.Config, nil
}

// readUsers reads a file whose lines have a user and a password or verifier. Both may be in
// quotes, as in pgbouncer's userlist.txt.
func readUsers(name string) (map[string]relay.Verifier, error) {
	text, err := textfile.ReadFile(name)
	if err != nil {
		return nil, err
	}
	users := make(map[string]relay.Verifier)
	in := bufio.NewScanner(strings.NewReader(string(text)))
	n := 1
	for ; in.Scan(); n++ {
		line := strings.TrimSpace(in.Text())
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		end := max(0, strings.IndexAny(line, " \t"))
		user, secret := line[:end], line[end:]
		user, secret = strings.Trim(user, `"`), strings.Trim(strings.TrimSpace(secret), `"`)
		if user == "" || secret == "" {
			return nil, fmt.Errorf("%s: line %d: want a user and a password or verifier", name, n)
		}
		verifier, err := relay.NewVerifier(secret)
		if err != nil {
			return nil, fmt.Errorf("%s: line %d: invalid verifier of %s: want a password, or a verifier that begins with SCRAM-SHA-256$", name, n, user)
		}
		users[user] = verifier
	}
	if errors.Is(in.Err(), bufio.ErrTooLong) {
		return nil, fmt.Errorf("%s: line %d has 64 kB or more", name, n)
	}
	if len(users) == 0 {
		return nil, fmt.Errorf("%s contains no users", name)
	}
	return users, nil
}
