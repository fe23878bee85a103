package helios

import (
	"context"
	"database/sql"
	"net"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/bridge"
	"github.com/heliosdb/helios/router"
)

// rawCluster implements bridge.Cluster. Most of its methods are for connections to the primary that
// do not belong to the driver, such as those of a pgxpool.Pool.
type rawCluster struct{ *Cluster }

// rawClusterOf returns the cluster of db.
func rawClusterOf(db *sql.DB) (bridge.Cluster, error) {
	c, err := ClusterOf(db)
	return rawCluster{c}, err
}

// NewConn implements bridge.Cluster.
func (c rawCluster) NewConn() (bridge.Conn, error) {
	dc, err := c.newConn()
	return rawConn{dc}, err
}

// AwaitPrimary implements bridge.Cluster.
func (c rawCluster) AwaitPrimary(ctx context.Context) (string, error) {
	n, err := c.awaitPrimary(ctx)
	if err != nil {
		return "", err
	}
	return n.name, nil
}

// awaitPrimary returns the node that accepts writes. If there is none, it waits for one like a
// write.
func (c *Cluster) awaitPrimary(ctx context.Context) (*node, error) {
	if err := c.start(); err != nil {
		return nil, err
	}
	// A strong read needs a node that accepts writes. Unlike a write, it ignores min_replicas.
	q := query{stmt: c.statements.Get("SELECT"), session: NewSession(), level: Strong, wish: wish{hint: router.HintPrimary}}
	var p place
	err := c.locate(ctx, &q, &tries{}, &p)
	return p.node, err
}

// PrimaryConfig implements bridge.Cluster.
func (c rawCluster) PrimaryConfig(ctx context.Context) (config *pgx.ConnConfig, name string, err error) {
	n, err := c.awaitPrimary(ctx)
	if err != nil {
		return nil, "", err
	}
	if config, err = c.extras.nextConfig(ctx, n.config); err != nil {
		return nil, "", unsent(n.name, err)
	}
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		socket, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return c.closeWithPrimary(n, socket)
	}
	refuseUnconfirmed(&config.Config)
	n.cancels.Install(&config.Config)
	return config, n.name, nil
}

// closeWithPrimary returns socket, a connection to n, and closes it when another node is the
// primary.
func (c *Cluster) closeWithPrimary(n *node, socket net.Conn) (net.Conn, error) {
	ctx, cancel := context.WithCancel(c.ended)
	if !c.inBackground(func() {
		c.awaitSuccessor(ctx, n) //nolint:errcheck // the reason does not matter
		socket.Close()           //nolint:errcheck // the application may have closed it
	}) {
		cancel()
		socket.Close() //nolint:errcheck // it was not used
		return nil, ErrClosed
	}
	return &watchedSocket{socket, cancel}, nil
}

// A watchedSocket ends its goroutine when it is closed.
type watchedSocket struct {
	net.Conn
	unwatch context.CancelFunc
}

// Close implements net.Conn.
func (s *watchedSocket) Close() error {
	defer s.unwatch()
	return s.Conn.Close()
}

// PrepareConn implements bridge.Cluster.
func (c rawCluster) PrepareConn(ctx context.Context, conn *pgx.Conn) error {
	if c.extras.afterConnect == nil {
		return nil
	}
	return c.extras.afterConnect(ctx, conn)
}

// Executed implements bridge.Cluster.
func (c rawCluster) Executed(ctx context.Context, sql string) {
	stmt := c.statements.Get(sql)
	if stmt.Class == router.Read || endsWithSession(stmt) {
		return
	}
	if n := c.routes.Load().primary; n != nil {
		c.tellWrite(n, Token{}, true)
	}
	if c.config.LSN == LSNOff {
		return
	}
	for _, session := range c.sessionsOf(ctx) {
		session.wroteAtUnknownLSN(true)
	}
}

// sessionsOf returns the session of the whole *sql.DB and that of ctx, if there is one.
func (c *Cluster) sessionsOf(ctx context.Context) []*Session {
	all := []*Session{&c.dbSession}
	q := query{session: &c.dbSession}
	if w := wishOf(ctx); w != nil {
		q.wish = *w
		c.applyWish(&q)
	}
	if q.session != &c.dbSession {
		all = append(all, q.session)
	}
	return all
}
