package nodes

import (
	"context"
	"time"

	"github.com/heliosdb/helios/pool"
)

// spareIdle is the time without use after which the spare connection of a node is closed.
const spareIdle = 2 * time.Second

// newSpare returns the pool with the spare connection of a node. cfg is that of the application's pool.
func newSpare(cfg pool.Config) *pool.Pool {
	return pool.New(pool.Config{Name: cfg.Name, Dial: cfg.Dial, DialTimeout: cfg.DialTimeout, Clean: cfg.Clean, MaxIdle: spareIdle, MaxLifetime: cfg.MaxLifetime})
}

// How long a query waits for the pool before the spare connection is made. A pool that has room is making a connection too.
const (
	waitIfFull   = 2 * time.Millisecond
	waitWithRoom = 200 * time.Millisecond
)

// Own takes a connection for a short query of the driver. It waits only for a moment behind statements of the application,
// which may wait for locks. Then the query gets a spare connection. Only if the server refuses that one, it stays in the
// queue. The caller must call [Node.GiveBackOwn].
func (n *Node) Own(ctx context.Context) (*pool.Conn, error) {
	for _, from := range [...]*pool.Pool{n.pool, n.spare} {
		if conn := from.TryAcquire(); conn != nil && n.accept(from, conn) {
			return conn, nil
		}
	}
	timeout := waitWithRoom
	if s := n.pool.Stats(); s.Open+s.Dialing >= s.Max {
		timeout = waitIfFull
	}
	brief, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if conn, err := n.Borrow(brief); err == nil || brief.Err() == nil || ctx.Err() != nil {
		return conn, err
	}
	conn, err := n.acquire(ctx, n.spare, nil)
	if pool.NoRoom(err) {
		return n.Borrow(ctx)
	}
	return conn, err
}

// GiveBackOwn returns a connection of [Node.Own].
func (n *Node) GiveBackOwn(conn *pool.Conn) {
	switch {
	case !n.spare.Has(conn):
		n.GiveBack(conn, nil)
	case conn.Clean() && conn.Result().Err == nil:
		n.spare.Release(conn, nil)
	default:
		n.set.noteFailure(conn.Result())
		n.spare.Discard(conn)
	}
}

// retire closes the connections of a user, as soon as they are not in use. The user "" means all connections.
func (n *Node) retire(user string) {
	n.pool.Retire(user)
	n.spare.Retire(user)
}
