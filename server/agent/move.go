package agent

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/wait"
)

const listenSetting = "listen_addresses"

// RenewListenAddresses changes listen_addresses to Config.Host if a companion has written this
// setting, and it does not fit the configuration. The setting of an adopted server belongs to its
// operator, so Config.ExactHost is an error then. A restored backup also gets this node's socket directory
// and certificates, and so does a server whose settings file is lost. A copy that uses the files of its source is an error.
// Call it before Run.
func (a *Agent) RenewListenAddresses() error {
	if !a.HasData() {
		return nil
	}
	if err := a.pg.Data().CheckOwnPlaces(); err != nil { // before the settings forget where the data came from
		return err
	}
	if pgctl.IsBackup(a.cfg.DataDir) { // its files must stay as they are until it is known to be a member
		return a.pg.Conf().ReplaceOwnSettings(a.cfg.ownSettings)
	}
	if a.pg.Conf().AreSettingsLost() { // the server would start without TLS
		return a.pg.Configure(a.cfg.ownSettings())
	}
	settings, err := a.pg.Conf().Settings()
	if err == nil && settings[listenSetting] == "" && a.cfg.ExactHost {
		return errors.New("postgres_listen: does not apply to an adopted server; remove it, and set listen_addresses in postgresql.conf")
	}
	if err != nil || settings[listenSetting] == "" || a.cfg.isListed(settings[listenSetting]) {
		return err
	}
	return a.pg.Configure(map[string]string{listenSetting: a.cfg.Host})
}

// isListed reports whether a value of listen_addresses contains the host that clients are told. With
// Config.ExactHost, the value must be Config.Host.
func (c Config) isListed(addresses string) bool {
	if c.ExactHost {
		return addresses == c.Host
	}
	host, _, _ := net.SplitHostPort(c.Self.Postgres) // the configuration was checked
	return slices.ContainsFunc(strings.Split(addresses, ","), func(listed string) bool {
		return slices.Contains([]string{"*", host}, strings.TrimSpace(listed))
	})
}

// Move restarts a server that still runs at an earlier address, because PostgreSQL reads port and
// listen_addresses only at its start. Call it once, when the node is a member of a cluster. It
// returns when the server has answered or ctx ends.
func (a *Agent) Move(ctx context.Context) {
	mv := mover{cfg: a.cfg, log: a.log, pg: a.pg, host: a, probeConn: a.probeConn}
	mv.move(ctx)
}

// A mover restarts a server at its new address.
type mover struct {
	cfg       Config
	log       *slog.Logger
	pg        *pgctl.Instance
	host      moverHost
	probeConn *sharedConn
}

// A moverHost is what a mover needs from the agent.
type moverHost interface {
	stateReader
	serverLocker
}

func (mv *mover) move(ctx context.Context) {
	for restarted := false; ctx.Err() == nil; wait.For(ctx, reconcileInterval/2) {
		moved, err := mv.hasMoved(ctx)
		switch {
		case err != nil:
		case moved && !restarted:
			restarted = mv.stopToMove(ctx) == nil
		default:
			mv.checkAddress(ctx)
			return
		}
	}
}

// errNotOurs means that the server is down, or is not known to belong to the cluster.
var errNotOurs = errors.New("agent: no server of the cluster is running")

// hasMoved reports whether a restart would change the address of the running server.
func (mv *mover) hasMoved(ctx context.Context) (bool, error) {
	node := mv.host.current()
	ours := node.assigned && node.process.known && mv.cfg.otherCluster(node.facts.SystemID) == ""
	if !ours {
		return false, errNotOurs
	}
	ctx, cancel := context.WithTimeoutCause(ctx, mv.cfg.HealthTimeout, errors.New("no answer in time"))
	defer cancel()
	var addresses string
	var port int
	err := mv.probeConn.do(ctx, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, "SELECT pg_catalog.current_setting('listen_addresses'), pg_catalog.current_setting('port')::int").Scan(&addresses, &port)
	})
	if err != nil {
		return false, err
	}
	settings, err := mv.pg.Conf().Settings()
	otherPort := mv.cfg.Port != 0 && port != mv.cfg.Port
	otherHost := settings[listenSetting] != "" && !mv.cfg.isListed(addresses)
	return otherPort || otherHost, err
}

// stopToMove stops the server in order. The next step starts it again.
func (mv *mover) stopToMove(ctx context.Context) error {
	if err := mv.host.lockServer(ctx); err != nil {
		return err
	}
	defer mv.host.unlockServer()
	mv.log.InfoContext(ctx, "restarting PostgreSQL at its new address", "address", mv.cfg.Self.Postgres)
	ctx, cancel := context.WithTimeoutCause(ctx, moveLimit, errors.New("PostgreSQL has not stopped in time"))
	defer cancel()
	return mv.pg.Stop(ctx, pgctl.Fast)
}

// moveLimit is how long stopToMove keeps other actions from the server.
const moveLimit = 10 * time.Second

// checkAddress warns if the running server refuses connections at the address that clients are told.
func (mv *mover) checkAddress(ctx context.Context) {
	conn, err := (&net.Dialer{Timeout: mv.cfg.HealthTimeout}).DialContext(ctx, "tcp", mv.cfg.Self.Postgres)
	switch {
	case err == nil:
		conn.Close() //nolint:errcheck // only the connect matters
	case errors.Is(err, syscall.ECONNREFUSED) && mv.pg.Running():
		mv.log.WarnContext(ctx, "the PostgreSQL server does not listen at the address that drivers are told", "address", mv.cfg.Self.Postgres)
	}
}
