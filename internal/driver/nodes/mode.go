package nodes

import (
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/front"
	"github.com/heliosdb/helios/topology"
)

// This file finds out what a pooler does not tell: its mode, and whether it sends reads to standbys.

// A probeLink is what the set knows about one connection of the prober. It is in its custom data, under linkKey.
type probeLink struct {
	trail   *front.Trail
	backend front.Answer // of the last probe; zero before the first
	tested  bool         // whether the mode of the pooler was found out on this connection
	triedAt time.Time    // when that has last failed
}

const linkKey = "helios_link"

var errModeChanged = errors.New("the pooler has left session mode")

// pathOf returns the path of a probe's connection that has got the answer a.
func (n *Node) pathOf(conn *pgconn.PgConn, link *probeLink, a front.Answer, role topology.Role) (front.Path, error) {
	e, stated := n.entrance, n.set.cfg.Pooler
	moved := link.backend != (front.Answer{}) && link.backend != a
	link.backend = a
	if p := link.trail.Path(conn, a, e.mode()); moved && stated == front.Auto && p.Pooler.Found && !p.Shares() {
		e.keepsSessions.Store(false)
		return p, errModeChanged // after a reload; a new connection gets what the pooler tells now
	}
	// Only PgBouncer is tested, which has refused the probe's parameters. Other poolers may prefer the last session of a client.
	p := link.trail.Path(conn, a, stated)
	if p.Pooler.Assumed && n.plain.Load() && !link.tested && time.Since(link.triedAt) > searchEvery*n.set.probeInterval() {
		keeps, err := n.testMode(conn, &p, a)
		link.tested, link.triedAt = err == nil, time.Now()
		if err == nil {
			e.keepsSessions.Store(keeps)
		}
	}
	p = link.trail.Path(conn, a, e.mode())
	p.Pooler.Splits = n.splits(conn, &p, a, role)
	return p, nil
}

// splits asks once whether the address is a proxy that splits reads from writes. PostgreSQL logs the query as an error,
// so it is asked only if the login has described another session than the one that has answered, and not behind PgBouncer.
func (n *Node) splits(conn *pgconn.PgConn, p *front.Path, a front.Answer, role topology.Role) bool {
	other := (a.PID != 0 && a.PID != conn.PID()) || (role == topology.RolePrimary && conn.ParameterStatus("in_hot_standby") == "on")
	if n.splitsReads.Load() == nil && other && !p.Direct && p.Pooler.Version == "" && !n.plain.Load() {
		if splits, err := front.Splits(n.set.ended, conn, n.set.cfg.ProbeTimeout); err == nil {
			n.splitsReads.Store(&splits)
		}
	}
	known := n.splitsReads.Load()
	return known != nil && *known
}

// testMode calls front.KeepsSessions with a further connection on the path p.
func (n *Node) testMode(conn *pgconn.PgConn, p *front.Path, a front.Answer) (keeps bool, err error) {
	ctx, cancel := n.set.ProbeContext()
	defer cancel()
	second, _, err := n.connectTo(ctx, p.Addr, !p.TLS)
	if err != nil {
		return false, err
	}
	defer n.hangUp(second)
	return front.KeepsSessions(n.set.ended, conn, second, a, n.set.cfg.ProbeTimeout)
}

// mode returns the mode of a pooler at e that does not tell it.
func (e *entrance) mode() front.Mode {
	if e.keepsSessions.Load() {
		return front.Session
	}
	return e.set.cfg.Pooler
}
