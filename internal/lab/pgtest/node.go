package pgtest

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// Node is one PostgreSQL server of a cluster. It is safe for concurrent use.
type Node struct {
	Name  string // n1, n2, …; also the application_name of a replica
	Proxy *Proxy // nil unless Options.Proxied

	cluster *Cluster
	server  Server
}

// Addr returns the address for clients of the cluster, as host:port. It is the proxy's address if
// there is one.
func (n *Node) Addr() string {
	if n.Proxy != nil {
		return n.Proxy.Addr()
	}
	return n.server.Addr()
}

// DirectAddr returns the server's own host:port, without a proxy.
func (n *Node) DirectAddr() string { return n.server.Addr() }

// DSN returns a postgres:// URL of only this server, without a proxy. Each parameter is a key=value
// pair, such as "connect_timeout=1".
func (n *Node) DSN(params ...string) string {
	return n.cluster.url("postgres", pgctl.Superuser, n.server.Addr(), params)
}

// Server returns the node's server, for operations that [Cluster] does not have. It is a
// [LocalServer] unless it runs in a container.
func (n *Node) Server() Server { return n.server }

// Connect opens a superuser's connection without a proxy. The caller must close it.
func (n *Node) Connect(ctx context.Context) (*pgx.Conn, error) {
	conn, err := pgx.Connect(ctx, n.DSN("application_name=pgtest"))
	if err != nil {
		return nil, n.failed(err)
	}
	return conn, nil
}

// Exec executes one statement on a new connection without a proxy.
func (n *Node) Exec(ctx context.Context, sql string, args ...any) error {
	conn, err := n.Connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // the statement's error is more useful
	_, err = conn.Exec(ctx, sql, args...)
	return n.failed(err)
}

// Value returns the single value of a query on a node. It uses a new connection without a proxy.
func Value[T any](ctx context.Context, n *Node, sql string, args ...any) (value T, err error) {
	conn, err := n.Connect(ctx)
	if err != nil {
		return value, err
	}
	defer conn.Close(ctx) //nolint:errcheck // the query's error is more useful
	err = conn.QueryRow(ctx, sql, args...).Scan(&value)
	return value, n.failed(err)
}

// setDown tells the proxy, if there is one, whether the server is down.
func (n *Node) setDown(down bool) error {
	if n.Proxy == nil {
		return nil
	}
	return n.Proxy.setDown(down)
}

// failed() adds the node's name to err. It returns nil if err is nil.
func (n *Node) failed(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", n.Name, err)
}
