package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/dsn"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

var errSealed = errors.New("agent: the epoch is sealed")

// A relaySource is the server or relay from which this agent's relay takes WAL.
type relaySource struct {
	mu    sync.Mutex // also held while an epoch is promised, so that no older epoch sets a source afterwards
	name  string
	epoch atomic.Uint64 // the epoch in which the source was set; may be read without mu

	route atomic.Pointer[route] // nil before the first source; may be read without mu
}

// setSource sets the source from which the relay takes WAL in epoch. It fails if this agent knows a
// newer epoch.
func (a *Agent) setSource(epoch failover.Epoch, name string, source []*pgconn.Config) error {
	return a.setRoute(epoch, route{name: name, sources: source})
}

// setRoute is setSource for any route.
func (a *Agent) setRoute(epoch failover.Epoch, r route) error {
	a.source.mu.Lock()
	defer a.source.mu.Unlock()
	if epoch < a.promises.get().newest() {
		return errSealed
	}
	if err := a.promises.change(func(p *promise) { p.WALEpoch = max(p.WALEpoch, epoch) }); err != nil {
		return err
	}
	if err := a.setRouteLocked(r); err != nil {
		return err
	}
	a.source.epoch.Store(uint64(epoch))
	return nil
}

// isSourced reports whether the relay already has that source in epoch.
func (a *Agent) isSourced(epoch failover.Epoch, name string) bool {
	a.source.mu.Lock()
	defer a.source.mu.Unlock()
	return name == a.source.name && failover.Epoch(a.source.epoch.Load()) == epoch && epoch >= a.promises.get().newest()
}

func (a *Agent) setRouteLocked(r route) error {
	if r.name == a.source.name && r.name != "" { // retrySource clears the name while the relay still has sources
		return nil
	}
	if err := a.relay.SetSourceUpTo(r.sources, r.newest); err != nil {
		return err
	}
	a.source.name = r.name
	a.source.route.Store(&r)
	return nil
}

// retrySource makes the next step set the relay's source again if the relay has lost its
// connection.
func (a *Agent) retrySource() {
	a.source.mu.Lock()
	defer a.source.mu.Unlock()
	if !a.relay.Status().Connected {
		a.source.name = ""
	}
}

// sourceLocal makes the relay take WAL from the local server, which is the primary or is about to
// be promoted.
func (a *Agent) sourceLocal(epoch failover.Epoch) error {
	name := a.localSource()
	if a.isSourced(epoch, name) {
		return nil
	}
	cfg, err := pgconn.ParseConfig(a.pg.ConnString())
	if err != nil {
		return err
	}
	a.gate.setSource(relay.Address(cfg))
	return a.setSource(epoch, name, []*pgconn.Config{cfg})
}

// localSource returns the name of the local server as a source.
func (a *Agent) localSource() string { return "local " + a.pg.ConnString() }

// follow keeps a standby connected to the primary.
func (a *Agent) follow(ctx context.Context, as failover.Assignment) error {
	a.mu.Lock()
	at, known := a.facts.position(), a.process.known
	a.mu.Unlock()
	if !known {
		var err error
		if at, err = a.readUnseen(ctx, as); err != nil {
			return err
		}
	}
	if a.isAstray(at) || a.isForeign(as, at) {
		a.noteDiverged(ctx, as)
		return nil
	}
	if at := a.relay.Replicator().Position(); as.Phase == failover.PhaseReady && at.Timeline > as.Timeline {
		a.log.InfoContext(ctx, "discarding relayed WAL of a primary that never became ready", "at", at, "timeline", as.Timeline)
		a.relay.Forget() // the relay would refuse the primary, whose timeline is older
	}
	if err := a.sourceFrom(as); err != nil {
		return err
	}
	if a.isDiverged(as) {
		a.noteDiverged(ctx, as)
		return nil
	}
	a.restoreUpstream(ctx)
	if err := a.setPrimaryConninfo(ctx, a.standbyConninfo(as.Primary)); err != nil {
		return err
	}
	return a.ensureSettings(ctx)
}

// standbyConninfo returns the primary_conninfo of a standby of m. It names this agent's relay
// first, and then the primary, which the standby uses while the relay is away. With the zero Member
// it names only the relay.
func (a *Agent) standbyConninfo(m failover.Member) string {
	if a.isDelayed() {
		m = failover.Member{} // its walreceiver could not be sent back to the relay while the replay waits
	}
	database := ""
	if a.synchronizesSlots() {
		database = " dbname=postgres" // for the synchronization of logical slots (logical.go); the walreceiver ignores it
	}
	// With short keepalives, the standby soon leaves a machine that is switched off. Keepalives do
	// not detect a frozen relay, because its kernel answers them: see Upstream in guard.Orders.
	// Their count alternates between 2 and 3 to reconnect the walreceiver: see restoreUpstream.
	return a.conninfo(a.cfg.RelayAddr, m.Postgres) + " application_name=" + dsn.QuoteValue(a.cfg.Name) +
		fmt.Sprintf(" connect_timeout=3 keepalives_idle=5 keepalives_interval=2 keepalives_count=%d", 2+a.upstream.resets.Load()%2) + database
}

// directConninfo returns the primary_conninfo of a standby of m that does not use this agent's
// relay.
func (a *Agent) directConninfo(m failover.Member) string {
	return a.conninfo(m.Postgres) + " application_name=" + dsn.QuoteValue(a.cfg.Name) + " keepalives_idle=5 keepalives_interval=2 keepalives_count=2"
}

// serverConninfo returns the connection string for pg_basebackup and pg_rewind to a member's
// server.
func (a *Agent) serverConninfo(m failover.Member) string {
	return a.conninfo(m.Postgres) + " dbname=postgres"
}

// conninfo returns a connection string for the first of the addresses that answers. Invalid
// addresses are left out.
func (a *Agent) conninfo(addresses ...string) string {
	var hosts, ports []string
	for _, addr := range addresses {
		if host, port, err := net.SplitHostPort(addr); err == nil {
			hosts, ports = append(hosts, host), append(ports, port)
		}
	}
	return fmt.Sprintf("host=%s port=%s %s", dsn.QuoteValue(strings.Join(hosts, ",")), strings.Join(ports, ","), a.cfg.Conninfo)
}

// setPrimaryConninfo writes primary_conninfo if it has changed, and reloads the configuration.
func (a *Agent) setPrimaryConninfo(ctx context.Context, conninfo string) error {
	a.mu.Lock()
	same := a.upstream.conninfo == conninfo
	a.mu.Unlock()
	if same {
		return nil
	}
	settings, err := a.pg.Settings()
	if err != nil {
		return err
	}
	if settings["primary_conninfo"] != conninfo {
		if err := a.pg.SetStandby(conninfo); err != nil {
			return err
		}
	}
	if err := a.pg.Reload(ctx); err != nil {
		return err
	}
	a.mu.Lock()
	a.upstream.conninfo = conninfo
	a.mu.Unlock()
	notify(a.probeNow)
	return nil
}

// otherUpstreamLimit is how long a walreceiver may use another upstream than this agent's relay. It
// connects to another upstream if the relay does not answer.
const otherUpstreamLimit = 500 * time.Millisecond

// An upstream describes where the walreceiver of a standby gets WAL. Agent.mu guards it, except resets.
type upstream struct {
	conninfo   string        // the last value that was written to primary_conninfo
	otherSince time.Duration // when the walreceiver left this agent's relay; 0 if it uses the relay
	resets     atomic.Int64  // how often the walreceiver was sent back to the relay
}

// observe notes whether the walreceiver uses another upstream than the relay. After each
// otherUpstreamLimit of that, it counts a reset and returns true.
func (u *upstream) observe(astray bool, now time.Duration) (reset bool) {
	switch {
	case !astray:
		u.otherSince = 0
	case u.otherSince == 0:
		u.otherSince = now
	case now-u.otherSince >= otherUpstreamLimit:
		u.otherSince = now
		u.resets.Add(1)
		return true
	}
	return false
}

// restoreUpstream sends a walreceiver back to this agent's relay, because only this relay reports
// the standby's position to the primary's commit gate. pg_terminate_backend does not end a
// walreceiver. But a walreceiver connects again, to the first host that answers, when
// primary_conninfo changes. So restoreUpstream changes upstream.resets, and with it a keepalive
// parameter in standbyConninfo.
func (a *Agent) restoreUpstream(ctx context.Context) {
	now, connected := a.clock(), a.relay.Status().Connected
	a.mu.Lock()
	astray := a.facts.Receiver && net.JoinHostPort(a.facts.Host, fmt.Sprint(a.facts.Port)) != a.cfg.RelayAddr && connected
	if a.delayLocked() != "" && astray {
		a.upstream.otherSince = now // the startup process reconnects a walreceiver only when it needs WAL
	}
	long := a.upstream.observe(astray, now)
	a.mu.Unlock()
	if long {
		a.log.InfoContext(ctx, "the standby streams from another upstream: reconnecting it to its own relay")
	}
}

// readUnseen reads the position of a standby that accepts no connections yet from its files. It does
// so once for each source of the relay, since it may have to read much WAL.
func (a *Agent) readUnseen(ctx context.Context, as failover.Assignment) (wal.Position, error) {
	a.mu.Lock()
	at := a.process.unseen
	a.mu.Unlock()
	if at != (wal.Position{}) && failover.Epoch(a.source.epoch.Load()) == as.Epoch {
		return at, nil
	}
	at, err := a.pg.ReceivedWAL(ctx)
	if err != nil {
		return at, err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.process.unseen = at
	return at, nil
}

// isDiverged reports whether the standby has WAL that is not in the history of the primary's
// timeline.
func (a *Agent) isDiverged(as failover.Assignment) bool {
	a.mu.Lock()
	at, known := a.facts.position(), a.process.known && a.facts.Recovery
	if !a.process.known {
		at, known = a.process.unseen, true
	}
	a.mu.Unlock()
	if !known || as.Phase != failover.PhaseReady || at.Timeline >= as.Timeline {
		return false
	}
	if as.SwitchLSN != 0 && at.LSN > as.SwitchLSN {
		return true
	}
	return a.relay.Replicator().Position().Timeline >= as.Timeline && !a.relay.Holds(at)
}

// noteDiverged records that the standby has WAL after the switch point of the primary's timeline.
// Until the standby has been rewound, it does not count for commits.
func (a *Agent) noteDiverged(ctx context.Context, as failover.Assignment) {
	a.mu.Lock()
	defer a.mu.Unlock()
	at := a.facts.position()
	if !a.process.known {
		at = a.process.unseen
	}
	a.process.diverged, a.state = true, failover.ServerDiverged
	a.reason = fmt.Sprintf("it is at %s, but timeline %s began at %s", at, as.Timeline, as.SwitchLSN)
	a.log.WarnContext(ctx, "the standby has WAL past the fork and must be rewound", "at", at, "timeline", as.Timeline, "fork", as.SwitchLSN)
	a.notifyLeaderLocked()
}
