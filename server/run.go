package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/failover/consensus"
	"github.com/heliosdb/helios/internal/companion/certs"
	"github.com/heliosdb/helios/internal/companion/guard"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/dsn"
	"github.com/heliosdb/helios/server/agent"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/server/config"
	"github.com/heliosdb/helios/server/internal/credentials"
	"github.com/heliosdb/helios/server/internal/logqueue"
	"github.com/heliosdb/helios/server/internal/membership"
	"github.com/heliosdb/helios/server/internal/peer"
	"github.com/heliosdb/helios/server/zstd"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal/relay"
)

// Run runs the companion that cfg describes until ctx ends. It then announces a restart
// to the leader, and leaves PostgreSQL running, unless the cause is [ErrHalt].
func Run(ctx context.Context, cfg config.Config, log *slog.Logger) error {
	queue := logqueue.New(log)
	defer queue.Close()
	log = queue.Logger()
	for {
		err := runOnce(ctx, cfg, log)
		if !errors.Is(err, agent.ErrDataExchanged) {
			return err
		}
		log.InfoContext(ctx, "the companion starts again", "node", cfg.Name, "because", err)
	}
}

// runOnce makes a companion and runs it.
func runOnce(ctx context.Context, cfg config.Config, log *slog.Logger) error {
	c, err := assemble(ctx, cfg, log)
	if err != nil {
		return err
	}
	logPage(ctx, cfg, log)
	defer c.server.startHook(ctx)() // after c.close: no failover waits for a companion whose port is closed
	running, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stop(nil)
	done := make(chan struct{})
	defer context.AfterFunc(ctx, func() {
		defer close(done)
		c.server.depart(running, errors.Is(context.Cause(ctx), ErrHalt))
		stop(context.Cause(ctx))
	})()
	err = c.server.Run(running)
	if ctx.Err() != nil {
		<-done
		err = nil // the caller has ended the companion, which is no error
	}
	if errors.Is(err, agent.ErrDataExchanged) && c.guard != nil { // the server is stopped, and the next agent has its own guard
		err = errors.Join(err, c.guard.End())
	}
	return errors.Join(err, c.close())
}

// A companion holds the parts of one companion process.
type companion struct {
	server *Server
	log    *consensus.Node
	port   net.Listener
	guard  *guard.Guard // nil if there is none
}

func (c *companion) close() error {
	var errs []error
	if c.log != nil {
		errs = append(errs, c.log.Close())
	}
	if c.port != nil {
		c.port.Close() //nolint:errcheck // the server has closed it, if it ran
	}
	return errors.Join(errs...)
}

// assemble creates a companion. It starts only the Raft node.
func assemble(ctx context.Context, cfg config.Config, log *slog.Logger) (*companion, error) {
	w := wiring{cfg: cfg, log: log.With("node", cfg.Name), metrics: api.NewMetrics()}
	if err := w.check(ctx); err != nil {
		return nil, err
	}
	timings, err := consensus.TimingsOf(string(cfg.Network))
	if err != nil {
		return nil, err
	}
	c := &companion{}
	w.bulletin = func() *topology.Bulletin { b, _ := c.server.Bulletin(); return b }
	c.port, err = new(net.ListenConfig).Listen(ctx, "tcp", cfg.Listen)
	if err != nil {
		return nil, err
	}
	if !cfg.Witness {
		if err := pgctl.BecomeOwner(cfg.PGData, cfg.State); err != nil {
			return nil, errors.Join(err, c.close())
		}
		restoreModes(cfg, w.log)
	}
	listeners := NewListeners(c.port, w.serve, w.log)
	c.log, err = w.consensus(listeners.Raft(), timings)
	if err == nil {
		err = w.stops.storeIn(cfg.State)
	}
	if err != nil {
		return nil, errors.Join(err, c.close())
	}
	if !c.log.Fresh() {
		if err := membership.CheckJoinable(cfg.PGData, cfg.State); err != nil {
			return nil, errors.Join(err, c.close())
		}
	}
	var node Node
	if !cfg.Witness {
		if node, err = w.agent(listeners.Relay(), knownState(c.log)); err != nil {
			return nil, errors.Join(err, c.close())
		}
	}
	c.guard = w.guarding
	cfg.Settings.NoMaxLag = cfg.Settings.MaxLag == 0 // the default is not 0
	c.server = New(Config{
		stops:     &w.stops,
		hook:      w.hook(),
		ui:        cfg.UI,
		allowHBA:  cfg.AllowHBA,
		identity:  w.identity,
		passwords: w.passwords, password: w.newPassword, peerToken: w.peerToken, stateDir: cfg.State, dataDir: cfg.PGData, election: timings.Election,
		Self: cfg.Member(), Join: cfg.Join, Peers: cfg.Peers, Settings: cfg.Settings, Interval: cfg.LagMonitorInterval, CheckLease: cfg.CheckLease,
		TLS: w.serve, PeerTLS: w.dial, DialTLS: w.dialTLS, Insecure: cfg.Insecure, Token: w.token, ReadToken: w.readToken, LagThreshold: cfg.LagThreshold, Metrics: w.metrics, Log: w.log,
	}, listeners, c.log, node)
	return c, nil
}

// knownState returns a function that returns the state of the log. After a start the state is empty
// until the companion hears from a leader. Until then the function adds the members of the Raft
// cluster, so that the companion can ask them whether its primary was replaced.
func knownState(log *consensus.Node) func() *failover.State {
	return func() *failover.State {
		s := log.State()
		if len(s.Members) > 0 {
			return s
		}
		known := *s
		for _, v := range log.Servers() {
			known.Members = append(known.Members, failover.Member{Name: v.Name, Companion: v.Address, NonVoter: !v.Voter})
		}
		return &known
	}
}

// wiring holds what the parts of a companion share.
type wiring struct {
	stops    announcedStops
	bulletin func() *topology.Bulletin // valid once the server is made

	cfg   config.Config
	log   *slog.Logger
	serve *tls.Config // nil without certificates
	dial  *tls.Config

	identity *certs.Identity // nil without certificates
	dialTLS  peer.DialFunc   // nil without certificates

	passwords        credentials.PassFile
	newPassword      string // of a server that this node may create; "" if it has one, or joins
	token, readToken string
	peerToken        *peer.Token // nil without a token
	metrics          *api.Metrics
	guarding         *guard.Guard // nil until guard has made one
}

// secrets loads the certificates and the tokens.
func (w *wiring) secrets() error {
	if w.cfg.TLS != "" {
		id, err := certs.Load(w.cfg.TLS, w.log)
		if err != nil {
			return err
		}
		if !certs.IsFor(id.Certificate(), w.cfg.Name, hostOf(w.cfg.Advertise), hostOf(w.cfg.Postgres)) {
			return fmt.Errorf("the certificate in %s is not that of node %s, and the other companions would refuse it; create one with helios cert node --name %s", w.cfg.TLS, w.cfg.Name, w.cfg.Name)
		}
		w.identity, w.dialTLS, w.serve, w.dial = id, id.DialTLS, id.Server(false), id.Client()
	}
	var err error
	if w.cfg.TokenFile != "" {
		w.token, err = config.ReadToken(w.cfg.TokenFile)
		w.peerToken = peer.NewToken(w.cfg.TokenFile, w.token)
	}
	if err == nil && w.cfg.ReadTokenFile != "" {
		w.readToken, err = config.ReadToken(w.cfg.ReadTokenFile)
	}
	return err
}

// others returns a client for rare calls to other companions.
func (w *wiring) others() *peer.Client {
	c := peer.NewClient(w.dial, new(net.Dialer).DialContext, w.dialTLS).WithoutKeepAlives()
	c.Token = w.peerToken
	return c
}

// consensus opens this companion's Raft node.
func (w *wiring) consensus(l net.Listener, timings consensus.Timings) (*consensus.Node, error) {
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		if w.dialTLS == nil {
			return dialRaft(ctx, new(net.Dialer).DialContext, addr, w.peerToken)
		}
		return w.dialTLS(ctx, "tcp", addr)
	}
	return consensus.Open(consensus.Config{
		Timings: timings,
		Name:    w.cfg.Name, Dir: w.logDir(), Log: w.log,
		Stream: consensus.NewStreamLayer(l, consensus.Address(w.cfg.Advertise), dial),
	})
}

// agent creates the agent, which manages PostgreSQL.
func (w *wiring) agent(l net.Listener, state func() *failover.State) (*agent.Agent, error) {
	cfg, err := w.agentConfig(l, state)
	if err != nil {
		return nil, err
	}
	mayFound := len(w.cfg.Join) == 0
	needsPassword := cfg.Password == "" && (!w.hasData() || cfg.RenewPassword)
	if mayFound && needsPassword {
		w.newPassword = credentials.RandomPassword() // stored only if the node creates a cluster
		cfg.Password = w.newPassword
	}
	cfg.Bulletin, cfg.RestoreModes = w.bulletin, func() { restoreModes(w.cfg, w.log) }
	cfg.Guard = w.guard(cfg.Guarded(consensus.LogFile(w.logDir())))
	a, err := agent.New(cfg)
	if err != nil {
		return nil, err
	}
	return a, a.RenewListenAddresses()
}

// agentConfig returns the configuration of the agent.
func (w *wiring) agentConfig(l net.Listener, state func() *failover.State) (agent.Config, error) {
	binaries, err := w.binaries()
	if err != nil {
		return agent.Config{}, err
	}
	_, port, err := splitPort(w.cfg.Postgres)
	if err != nil {
		return agent.Config{}, fmt.Errorf("postgres: %w", err)
	}
	wal := relay.DefaultConfig()
	wal.Zstd = zstd.Codec{}
	wal.BufferSize, wal.BatchSize, wal.Compression = w.cfg.WALBufferSize, w.cfg.WALBatchSize, w.cfg.EnableCompression
	wal.TLS, wal.RequireTLS, wal.Log = w.serve, w.serve != nil, w.log
	if w.serve != nil {
		wal.Permit, wal.PermitBehind = access{state}.checkStandby, access{state}.checkBehind
	}
	wal.TrustAll = w.cfg.Insecure
	if wal.TrustAll {
		w.log.Warn("insecure is on: every client that can reach this port can read all data and start a failover", "listen", w.cfg.Listen)
	}
	var role string
	var loads func() int
	if w.cfg.TLS != "" {
		role, loads = certs.NodeName, w.identity.Loads
	}
	ident, err := credentials.IdentRules(w.cfg.Superuser)
	if err != nil {
		return agent.Config{}, err
	}
	w.passwords = credentials.NewPassFile(w.cfg.State, w.cfg.Superuser)
	password, err := w.passwords.Load(w.cfg.PGData)
	if err != nil {
		return agent.Config{}, err
	}
	if strings.Contains(w.requireAuth(), "md5") {
		w.log.Warn("pg_hba.conf has the method md5 for the superuser: the companion permits that method too")
	}
	if w.serve == nil {
		wal.Users, err = w.passwords.Users(password)
		if err != nil {
			return agent.Config{}, err
		}
	}
	others := w.others()
	waits := 0
	if w.cfg.Settings.Mode == failover.Semisync {
		waits = w.cfg.Settings.K
	}
	return agent.Config{
		RenewPassword: membership.NeedsNewPassword(w.cfg.PGData),
		CloneCommand:  w.cfg.CloneCommand, CloneCommandOnly: w.cfg.CloneCommandOnly,

		SyncStandbys: waits,
		Around: func(ctx context.Context) agent.Around {
			return askKnownPrimary(ctx, state(), w.cfg.Name, others, &w.stops)
		},
		HBA: credentials.AccessRules(role), Ident: ident, Password: password, Role: role, Certificates: w.cfg.TLS, CertificateLoads: loads,
		Name: w.cfg.Name, DataDir: w.cfg.PGData, StateDir: w.cfg.State, State: state, Binaries: binaries,
		InitdbOptions: strings.Fields(w.cfg.InitdbOptions), ExactHost: len(w.cfg.PostgresListen) > 0,
		Host: w.cfg.ListenAddresses(), Port: port, Superuser: w.cfg.Superuser,
		Self: w.cfg.Member(), Listener: l, RelayAddr: w.cfg.Advertise, Relay: wal, NoCascade: w.cfg.NoCascade, ApplyDelay: w.cfg.ApplyDelay,
		PeerConn: w.peer, Conninfo: w.conninfo(), RequireAuth: w.requireAuth,
		AllowParameters: w.cfg.AllowParameters, AllowHBA: w.cfg.AllowHBA, ExcludeSlots: w.cfg.ExcludeSlots, LogicalListen: w.cfg.LogicalListen, LogicalAllow: w.cfg.LogicalAllow,
		HealthInterval: w.cfg.HealthCheckInterval, HealthTimeout: w.cfg.HealthCheckTimeout, HardStopGrace: w.cfg.HardStopGrace,
		Fencing: string(w.cfg.Fencing), Metrics: w.metrics, Log: w.log,
	}, nil
}

// hasData reports whether the data directory is that of an existing server.
func (w *wiring) hasData() bool {
	_, err := os.Stat(filepath.Join(w.cfg.PGData, "PG_VERSION"))
	return err == nil
}

// guard returns the function that gives orders to the guard, the process that protects PostgreSQL
// when this companion is gone. It returns nil if there is no guard.
func (w *wiring) guard(cfg guard.Config) func(guard.Orders) {
	g, err := guard.New(cfg)
	if err != nil {
		w.log.Warn("no guard: without this companion, PostgreSQL may report lost commits as successful", "error", err)
		return nil
	}
	w.guarding = g
	failing := false
	return func(o guard.Orders) {
		err := g.Tell(o)
		if err != nil && !failing {
			w.log.Warn("the guard of PostgreSQL takes no commands: starting another one", "error", err)
		}
		failing = err != nil
	}
}

// logDir returns the directory of the Raft log.
func (w *wiring) logDir() string { return filepath.Join(w.cfg.State, "log") }

func (w *wiring) binaries() (pgctl.Binaries, error) {
	if w.cfg.PGBin != "" {
		return pgctl.BinariesIn(w.cfg.PGBin)
	}
	return pgctl.FindBinaries()
}

// user returns the role for replication connections. With certificates it is the role
// that they name.
func (w *wiring) user() string {
	if w.dial != nil {
		return certs.NodeName
	}
	return w.cfg.Superuser
}

// conninfo returns the part of primary_conninfo that follows the hosts and ports.
func (w *wiring) conninfo() string {
	if w.dial == nil {
		return "user=" + w.user() + w.passParameter()
	}
	return fmt.Sprintf("user=%s sslmode=verify-full ", w.user()) + dsn.FormatKeywords([]dsn.Pair{
		{Key: "sslrootcert", Value: filepath.Join(w.cfg.TLS, "ca.crt")},
		{Key: "sslcert", Value: filepath.Join(w.cfg.TLS, "node.crt")},
		{Key: "sslkey", Value: filepath.Join(w.cfg.TLS, "node.key")},
	})
}

// requireAuth returns the methods with which this node logs in to others; "" for any. With certificates
// it has verified the server before.
func (w *wiring) requireAuth() string {
	if w.dial != nil {
		return ""
	}
	return w.passwords.RequireAuth()
}

// passParameter returns the passfile parameter of primary_conninfo. It names the cluster's own
// password file, even if the node has yet to get that file. A cluster that was made by hand has no
// such file. The parameter then names the file in $PGPASSFILE, because PostgreSQL itself may run
// without this variable. Without the variable, the parameter is left out if libpq finds ~/.pgpass.
// A copy of a cluster that companions have made may lack the file too, or may be about to get it from another
// node. So $PGPASSFILE counts there only if it has a line for the superuser.
func (w *wiring) passParameter() string {
	file := w.passwords.Path
	creates := len(w.cfg.Join)+len(w.cfg.Peers) == 0 && !w.hasData()
	password, err := w.passwords.Read()
	switch others := os.Getenv("PGPASSFILE"); {
	case err != nil || password != "" || creates:
	case credentials.MadeWithPassword(w.cfg.PGData):
		if w.passwords.IsIn(others) {
			file = others
		}
	case others != "" || (w.hasData() && credentials.HasHomePassFile()):
		file = others
	}
	if file == "" {
		return ""
	}
	return " " + dsn.FormatKeywords([]dsn.Pair{{Key: "passfile", Value: file}})
}

// peer returns the configuration of a replication connection to the relay or the
// PostgreSQL server of another node.
func (w *wiring) peer(m failover.Member, toRelay bool) (*pgconn.Config, error) {
	addr := m.Postgres
	if toRelay {
		addr = m.Companion
	}
	host, port, err := splitPort(addr)
	if err != nil {
		return nil, fmt.Errorf("member %s: %w", m.Name, err)
	}
	secure := w.conninfo()
	if w.identity != nil {
		secure = "sslmode=disable user=" + w.user() // TLSConfig is set below: pgconn would read the certificates only once
	}
	c, err := pgconn.ParseConfig(fmt.Sprintf("host='%s' port=%d dbname=postgres connect_timeout=5 %s", host, port, secure))
	if err != nil {
		return nil, fmt.Errorf("member %s: %w", m.Name, err)
	}
	if w.identity != nil {
		c.TLSConfig = w.identity.ClientOf(host)
	}
	c.RequireAuth = cmp.Or(w.requireAuth(), c.RequireAuth)
	return c, nil
}

func splitPort(addr string) (host string, port int, err error) {
	host, text, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, err
	}
	port, err = net.DefaultResolver.LookupPort(context.Background(), "tcp", text)
	return host, port, err
}
