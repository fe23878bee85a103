package agent

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/companion/pgctl"
)

// A sharedConn is one connection to the server that stays open, so that a query needs no new
// backend. One caller at a time uses it.
type sharedConn struct {
	connect func(context.Context) (*pgx.Conn, error)
	lock    chan struct{} // holds one element while conn is in use
	conn    *pgx.Conn     // nil if there is none
}

func newSharedConn(connect func(context.Context) (*pgx.Conn, error)) *sharedConn {
	return &sharedConn{connect: connect, lock: make(chan struct{}, 1)}
}

// do runs f with the connection, which is opened if necessary. A broken connection, or one on which
// a query was abandoned, is not used again.
func (p *sharedConn) do(ctx context.Context, f func(*pgx.Conn) error) error {
	select {
	case p.lock <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { <-p.lock }()
	if p.conn != nil && p.conn.Ping(ctx) != nil { // an operator may have ended the session
		p.conn.Close(ctx) //nolint:errcheck // nothing was sent that matters
		p.conn = nil
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if p.conn == nil {
		conn, err := p.connect(ctx)
		if err != nil {
			return err
		}
		p.conn = conn
	}
	return f(p.conn)
}

// open opens the connection if there is none. It does nothing while the connection is in use.
func (p *sharedConn) open(ctx context.Context) {
	select {
	case p.lock <- struct{}{}:
	default:
		return
	}
	defer func() { <-p.lock }()
	if p.conn != nil && !p.conn.IsClosed() {
		return
	}
	p.conn = nil
	if conn, err := p.connect(ctx); err == nil {
		p.conn = conn
	}
}

// close closes the connection, unless it is in use.
func (p *sharedConn) close() {
	select {
	case p.lock <- struct{}{}:
	default:
		return
	}
	defer func() { <-p.lock }()
	if p.conn != nil {
		ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
		defer cancel()
		p.conn.Close(ctx) //nolint:errcheck // no data depends on it
		p.conn = nil
	}
}

// connectSQL opens a connection for SQL to the server in cfg.
func connectSQL(ctx context.Context, cfg *pgconn.Config) (*pgx.Conn, error) {
	c, err := pgx.ParseConfig("host=localhost sslmode=disable")
	if err != nil {
		return nil, err
	}
	c.Config = *cfg.Copy()
	delete(c.RuntimeParams, "replication")
	pgctl.SafeSession(&c.Config)
	return pgx.ConnectConfig(ctx, c)
}
