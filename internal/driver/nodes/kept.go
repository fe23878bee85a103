package nodes

import (
	"sync"

	"github.com/heliosdb/helios/pool"
)

// keptConns are the connections of a node that have state which outlasts a call of the application. They may be
// idle for hours. So only half of the pool is used for them, and further ones leave it.
type keptConns struct {
	mu     sync.Mutex
	all    map[*pool.Conn]keptConn // guarded by mu
	inPool int                     // guarded by mu
}

type keptConn struct {
	detached bool
	release  func() // lets the probes sleep again
}

// Keep notes that conn is not given back for a long time. The caller must end that with [Node.GiveBackKept].
func (n *Node) Keep(conn *pool.Conn) {
	c := keptConn{release: n.set.sleeper.hold()}
	k := &n.kept
	k.mu.Lock()
	defer k.mu.Unlock()
	c.detached = k.inPool >= n.set.cfg.Pool.MaxConns/2
	if c.detached {
		n.pool.Detach(conn)
	} else {
		k.inPool++
	}
	if k.all == nil {
		k.all = map[*pool.Conn]keptConn{}
	}
	k.all[conn] = c
}

// GiveBackKept ends the effect of Keep. It returns false if conn still belongs to the pool, so that the caller
// must give it back as usual. Otherwise it has closed conn.
func (n *Node) GiveBackKept(conn *pool.Conn) (closed bool) {
	k := &n.kept
	k.mu.Lock()
	c := k.all[conn]
	delete(k.all, conn)
	if !c.detached {
		k.inPool--
	}
	k.mu.Unlock()
	c.release()
	if c.detached {
		conn.Close()
	}
	return c.detached
}

// abortAll closes all connections to the node at once, also those in use. Their statements get cause.
func (n *Node) abortAll(cause error) {
	n.pool.Fence(cause)
	n.spare.Fence(cause)
	n.kept.mu.Lock()
	defer n.kept.mu.Unlock()
	for conn := range n.kept.all {
		conn.Abort(cause)
	}
}
