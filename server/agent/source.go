package agent

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/wal/relay"
)

var errSealed = errors.New("agent: the epoch is sealed")

// A relaySource chooses the server or relay from which this agent's relay takes WAL. It is safe for
// concurrent use.
type relaySource struct {
	cfg      Config
	pg       *pgctl.Instance
	relay    *relay.Relay
	gate     *gate
	promises *promises

	mu    sync.Mutex // also held while an epoch is promised, so that no older epoch sets a source afterwards
	name  string
	epoch atomic.Uint64 // the epoch in which the source was set; may be read without mu

	route atomic.Pointer[route] // nil before the first source; may be read without mu
}

// hold keeps the source as it is until release. Only the holder may call the methods that end in Locked.
func (src *relaySource) hold() { src.mu.Lock() }

func (src *relaySource) release() { src.mu.Unlock() }

// setIn returns the epoch in which the source was set.
func (src *relaySource) setIn() failover.Epoch { return failover.Epoch(src.epoch.Load()) }

// isLocalLocked reports whether the source is the local server.
func (src *relaySource) isLocalLocked() bool { return src.name == src.localSource() }

// setSource sets the source from which the relay takes WAL in epoch. It fails if this agent knows a
// newer epoch.
func (src *relaySource) setSource(epoch failover.Epoch, name string, source []*pgconn.Config) error {
	return src.setRoute(epoch, route{name: name, sources: source})
}

// senderTimeout is wal_sender_timeout for the relay's sessions. The operator's value may be much longer, and the
// walsender of a lost replica would hold back the vacuum and a shutdown for that time.
const senderTimeout = "30s"

// setRoute is setSource for any route.
func (src *relaySource) setRoute(epoch failover.Epoch, r route) error {
	for i, given := range r.sources {
		r.sources[i] = given.Copy()
		r.sources[i].RuntimeParams["wal_sender_timeout"] = senderTimeout
	}
	src.mu.Lock()
	defer src.mu.Unlock()
	if epoch < src.promises.get().newest() {
		return errSealed
	}
	if err := src.promises.change(func(p *promise) { p.WALEpoch = max(p.WALEpoch, epoch) }); err != nil {
		return err
	}
	if err := src.setRouteLocked(r); err != nil {
		return err
	}
	src.epoch.Store(uint64(epoch))
	return nil
}

// isSourced reports whether the relay already has that source in epoch.
func (src *relaySource) isSourced(epoch failover.Epoch, name string) bool {
	src.mu.Lock()
	defer src.mu.Unlock()
	return name == src.name && src.setIn() == epoch && epoch >= src.promises.get().newest()
}

func (src *relaySource) setRouteLocked(r route) error {
	if r.name == src.name && r.name != "" { // retrySource clears the name while the relay still has sources
		return nil
	}
	if err := src.relay.SetSourceUpTo(r.sources, r.newest); err != nil {
		return err
	}
	src.name = r.name
	src.route.Store(&r)
	return nil
}

// retrySource makes the next step set the relay's source again if the relay has lost its
// connection.
func (src *relaySource) retrySource() {
	src.mu.Lock()
	defer src.mu.Unlock()
	if !src.relay.Status().Connected {
		src.name = ""
	}
}

// sourceLocal makes the relay take WAL from the local server, which is the primary or is about to
// be promoted.
func (src *relaySource) sourceLocal(epoch failover.Epoch) error {
	name := src.localSource()
	if src.isSourced(epoch, name) {
		return nil
	}
	cfg, err := pgconn.ParseConfig(src.pg.ConnString())
	if err != nil {
		return err
	}
	src.gate.setSource(relay.Address(cfg))
	return src.setSource(epoch, name, []*pgconn.Config{cfg})
}

// localSource returns the name of the local server as a source.
func (src *relaySource) localSource() string { return "local " + src.pg.ConnString() }

// fetchFrom makes the relay take WAL from another member's relay or server.
func (src *relaySource) fetchFrom(epoch failover.Epoch, m failover.Member, relay bool) error {
	cfg, err := src.cfg.PeerConn(m, relay)
	if err != nil {
		return fmt.Errorf("agent: connection settings for %s: %w", m.Name, err)
	}
	from := m.Postgres
	if relay {
		from = m.Companion
	}
	return src.setSource(epoch, "fetch from "+m.Name+" "+from, []*pgconn.Config{cfg})
}

// isGateConnected reports whether the relay receives WAL from the local server.
func (src *relaySource) isGateConnected() bool {
	src.mu.Lock()
	defer src.mu.Unlock()
	return src.isLocalLocked() && src.relay.Status().Connected
}
