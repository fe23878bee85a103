package agent

import (
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

// A route lists the places from which the relay may take WAL, the preferred one first.
type route struct {
	name    string // equal names mean equal routes
	sources []*pgconn.Config
	hub     string       // the member that sources[0] belongs to, if that is the hub of the zone; otherwise ""
	newest  wal.Timeline // the relay takes no WAL of a later timeline; 0 for no limit
}

// hasHub reports whether the route begins with a hub. The route may be nil.
func (r *route) hasHub() bool { return r != nil && r.hub != "" }

// hubRetry is how long a relay streams from the primary before it tries its hub again.
const hubRetry = 5 * time.Second

// sourceFrom makes the relay take WAL as the assignment says: from the hub of the zone if there is
// one, else from the primary's companion, else from the primary's server. The relay goes down this
// list by itself, so the loss of a hub needs no leader.
func (src *relaySource) sourceFrom(as failover.Assignment) error {
	m, hub := as.Primary, as.Via
	r := route{name: fmt.Sprintf("%s %s %s", m.Name, m.Companion, m.Postgres), hub: hub.Name}
	if hub.Name != "" {
		// The hub may follow a later primary before this node has promised that primary's epoch.
		r.name, r.newest = fmt.Sprintf("%s via %s %s on %s", r.name, hub.Name, hub.Companion, as.Timeline), as.Timeline
		src.retryHub()
	}
	if src.isSourced(as.Epoch, r.name) {
		return nil
	}
	for _, from := range []struct {
		member failover.Member
		relay  bool
	}{{hub, true}, {m, true}, {m, false}} {
		if from.member.Name == "" {
			continue
		}
		cfg, err := src.cfg.PeerConn(from.member, from.relay)
		if err != nil {
			return fmt.Errorf("agent: connection settings for %s: %w", from.member.Name, err)
		}
		r.sources = append(r.sources, cfg)
	}
	return src.setRoute(as.Epoch, r)
}

// retryHub makes the relay choose its source again if it has not used its hub for hubRetry.
func (src *relaySource) retryHub() {
	status := src.relay.Status()
	src.mu.Lock()
	defer src.mu.Unlock()
	bypassesHub := src.route.Load().hasHub() && status.Connected && src.via(status) == ""
	if bypassesHub && time.Since(status.Since) >= hubRetry {
		src.name = ""
	}
}

// via returns the name of the hub from which the relay streams; "" if it streams from none.
func (src *relaySource) via(status relay.Status) string {
	if r := src.route.Load(); r.hasHub() && status.Connected && status.Source == relay.Address(r.sources[0]) {
		return r.hub
	}
	return ""
}
