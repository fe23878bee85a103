package nodes

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/pool"
)

// This file makes connections that do not belong to the pool.

// Direct changes config, which is for one connection that pgx makes and owns, so that the connection goes to n. It
// is closed when another node becomes the primary, and when the set is closed. The password and the validator become
// those for n, unless they differ from those of original. before, which may be nil, is called after Config.BeforeConnect.
func (n *Node) Direct(ctx context.Context, config, original *pgx.ConnConfig, before func(context.Context, *pgx.ConnConfig) error) error {
	own := n.source.Current()
	config.Host, config.Port, config.TLSConfig, config.Fallbacks = own.Host, own.Port, own.TLSConfig, own.Fallbacks
	if config.Password == original.Password {
		config.Password = own.Password
	}
	if reflect.ValueOf(config.ValidateConnect).Pointer() == reflect.ValueOf(original.ValidateConnect).Pointer() {
		config.ValidateConnect = own.ValidateConnect
	}
	if err := n.beforeConnect(ctx, config); err != nil {
		return fault.Unsent(n.name, err)
	}
	if before != nil {
		if err := before(ctx, config); err != nil {
			return err
		}
	}
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		socket, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return n.closeWithPrimary(socket)
	}
	n.forStatements(config)
	return nil
}

// DialExtra makes a connection like those of the pool, but with another application_name. The caller must close it.
func (n *Node) DialExtra(ctx context.Context, applicationName string) (*pool.Conn, error) {
	config, err := n.ownConfig(ctx, applicationName)
	if err != nil {
		return nil, err
	}
	path := n.steer(config)
	n.set.cfg.trace(config)
	keepStateless(config, path)
	conn, err := pool.Dial(ctx, pool.DialOptions{Config: config, Path: path, Traffic: new(pool.Traffic), AfterConnect: n.set.cfg.AfterConnect, StatementCapacity: 8})
	if err == nil {
		err = n.checkLogin(ctx, conn)
	}
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// DialListener makes a connection for LISTEN.
func (n *Node) DialListener(ctx context.Context) (*pgconn.PgConn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, n.DialLimit(), fmt.Errorf("no connection within %v", n.DialLimit()))
	defer cancel()
	config := n.source.Current()
	err := n.beforeConnect(ctx, config)
	if err == nil {
		if path := n.steer(config); path.Shares() {
			return nil, fault.Unsent(n.name, path.Pooler.Refuse("Listen"))
		}
		refuseUnconfirmed(&config.Config)
		var pg *pgconn.PgConn
		if pg, err = n.connectOwn(ctx, config, map[string]string{"statement_timeout": "0"}); err == nil { // LISTEN takes long if many notifications are stored
			return pg, nil
		}
	}
	if ctx.Err() != nil {
		err = fmt.Errorf("%w: %w", context.Cause(ctx), err)
	}
	return nil, &pool.DialError{Node: n.name, Err: err}
}

// AwaitSuccessor waits for a reason to leave n, and returns it: another node is the primary, or n was
// removed from the cluster. While there is no primary, n may still become the primary again.
func (n *Node) AwaitSuccessor(ctx context.Context) error {
	defer n.set.sleeper.hold()() // only probes find a successor
	for {
		r := n.set.Routes()
		switch {
		case r.Primary != nil && r.Primary != n:
			return fmt.Errorf("node %s is the primary now", r.Primary.name)
		case r.byName[n.name] != n:
			return errors.New("the node was removed from the cluster")
		}
		select {
		case <-r.Replaced:
		case <-ctx.Done():
			return nil
		}
	}
}

// closeWithPrimary returns socket, a connection to n, and closes it when another node is the
// primary.
func (n *Node) closeWithPrimary(socket net.Conn) (net.Conn, error) {
	ctx, cancel := context.WithCancel(n.set.ended)
	if !n.set.Go(func() {
		n.AwaitSuccessor(ctx) //nolint:errcheck // the reason does not matter
		socket.Close()        //nolint:errcheck // the application may have closed it
	}) {
		cancel()
		socket.Close() //nolint:errcheck // it was not used
		return nil, fault.ErrClosed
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
