package nodes

import (
	"errors"
	"sync"
	"time"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/pool"
)

// A Watchdog closes a connection if its node is down and sends nothing for some time.
//
// When a node goes down, Pool.Fence ends its running statements. But the node can still get new
// statements, if their caller has named the node, or if no node answers probes. Without a watchdog,
// such a statement would wait until TCP gives up.
type Watchdog struct {
	node    *Node
	conn    *pool.Conn
	silence time.Duration

	mu       sync.Mutex
	timer    *time.Timer // guarded by mu
	received int64       // guarded by mu; number of received bytes at the last check
	ended    bool        // guarded by mu; whether the statement has ended
}

// silentProbes is the time without data after which a watchdog closes the connection, in multiples
// of probe_timeout. A statement may take longer than a probe.
const silentProbes = 5

// errSilent is the reason for which a watchdog closes a connection.
var errSilent = errors.New("node is down and sends no data")

// Watch starts a watchdog for conn if its node is down. Otherwise it returns nil.
func (n *Node) Watch(conn *pool.Conn) *Watchdog {
	if !n.down.Load() {
		return nil
	}
	return n.watch(conn)
}

func (n *Node) watch(conn *pool.Conn) *Watchdog {
	g := &Watchdog{node: n, conn: conn, silence: silentProbes * n.set.cfg.ProbeTimeout, received: conn.Received()}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.timer = time.AfterFunc(g.silence, g.check)
	return g
}

// check closes the connection if it has received nothing since the last check. The timer calls it.
func (g *Watchdog) check() {
	g.mu.Lock()
	defer g.mu.Unlock()
	heard := g.conn.Received()
	switch {
	case g.ended, !g.node.down.Load(): // if the node goes down again, Pool.Fence ends the statement
	case heard != g.received, g.node.queued.Load():
		g.received = heard
		g.timer.Reset(g.silence)
	default:
		g.conn.Abort(fault.Unsent(g.node.name, errSilent))
	}
}

// End stops the watchdog. It may be called for a nil watchdog.
func (g *Watchdog) End() {
	if g != nil {
		g.stop()
	}
}

func (g *Watchdog) stop() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ended = true
	g.timer.Stop()
}
