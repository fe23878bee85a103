package helios

import (
	"cmp"
	"context"
	"database/sql/driver"
	"log/slog"
	"net"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Connector opens sessions on one cluster. All *sql.DB made from it share the cluster.
// Closing one of them closes the cluster.
type Connector struct{ cluster *Cluster }

// extras are the settings that a program can make but a DSN cannot.
type extras struct {
	log           *slog.Logger
	beforeConnect func(context.Context, *pgx.ConnConfig) error
	afterConnect  func(context.Context, *pgx.Conn) error
	dial          pgconn.DialFunc
	lookup        pgconn.LookupFunc
	notice        pgconn.NoticeHandler
	notification  pgconn.NotificationHandler
	tracer        func(context.Context, Execution)
	pgxTracer     pgx.QueryTracer
	opened        []func(*Cluster) (closed func())
}

// A ClusterOption is a setting of a cluster that a DSN cannot make.
type ClusterOption func(*extras)

// WithLogger makes the driver report events of the cluster to log. At level DEBUG it also reports
// each statement, with its node and the reason for this node, but without the arguments. Without a
// logger, or if log is nil, the driver logs nothing.
func WithLogger(log *slog.Logger) ClusterOption {
	return func(s *extras) { s.log = cmp.Or(log, s.log) }
}

// WithBeforeConnect calls f before each attempt to connect to any node, for any purpose. f gets a
// copy of the configuration and can change this copy, for example to set a password that expires.
// Several goroutines may call f at the same time. Each call counts against connect_timeout.
func WithBeforeConnect(f func(context.Context, *pgx.ConnConfig) error) ClusterOption {
	return func(s *extras) { s.beforeConnect = f }
}

// WithAfterConnect calls f for each new physical connection, for instance to register
// types or to set parameters. f is called again after the session state of the connection
// was reset.
func WithAfterConnect(f func(context.Context, *pgx.Conn) error) ClusterOption {
	return func(s *extras) { s.afterConnect = f }
}

// WithDialFunc makes the driver open network connections with dial, for instance through
// a tunnel.
func WithDialFunc(dial func(ctx context.Context, network, addr string) (net.Conn, error)) ClusterOption {
	return func(s *extras) { s.dial = dial }
}

// WithLookupFunc makes the driver resolve host names with lookup.
func WithLookupFunc(lookup func(ctx context.Context, host string) ([]string, error)) ClusterOption {
	return func(s *extras) { s.lookup = lookup }
}

// WithOnNotice calls f with every notice of a server, in the goroutine that uses the
// connection.
func WithOnNotice(f func(*pgconn.PgConn, *pgconn.Notice)) ClusterOption {
	return func(s *extras) { s.notice = f }
}

// WithOnNotification calls f with every notification that a session receives after
// LISTEN, in the goroutine that uses the connection.
func WithOnNotification(f func(*pgconn.PgConn, *pgconn.Notification)) ClusterOption {
	return func(s *extras) { s.notification = f }
}

// WithOnOpen calls f with the new cluster before it is used, for instance to export its metrics. When
// the cluster is closed, the driver calls the function that f has returned, unless it is nil.
func WithOnOpen(f func(c *Cluster) (closed func())) ClusterOption {
	return func(s *extras) { s.opened = append(s.opened, f) }
}

// NewConnector returns a connector for the cluster that cfg describes. Pass it to
// [sql.OpenDB]. cfg is copied. The driver connects when the first session is opened.
func NewConnector(cfg *Config, options ...ClusterOption) (*Connector, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	s := extras{log: slog.New(slog.DiscardHandler)}
	for _, option := range options {
		option(&s)
	}
	cluster, err := newCluster(cfg.Clone(), s)
	if err != nil {
		return nil, err
	}
	for _, opened := range s.opened {
		if closed := opened(cluster); closed != nil {
			cluster.onClose = append(cluster.onClose, closed)
		}
	}
	return &Connector{cluster: cluster}, nil
}

// Connect implements driver.Connector. It does not need the context: a session borrows a
// physical connection only when it executes a statement.
func (c *Connector) Connect(context.Context) (driver.Conn, error) {
	conn, err := c.cluster.newConn()
	if err != nil {
		return nil, err
	}
	return conn, nil
}

// seedStep is the difference between the seeds of two sessions in succession. It is 2^64
// divided by the golden ratio, which keeps all seeds far apart.
const seedStep = 0x9E3779B97F4A7C15

// Driver implements driver.Connector.
func (c *Connector) Driver() driver.Driver { return Driver{connector: c} }

// Cluster returns the cluster on which the connector's sessions run.
func (c *Connector) Cluster() *Cluster { return c.cluster }

// Close implements io.Closer. The Close method of *sql.DB calls it. Before it returns, all
// goroutines of the cluster have ended and all its network connections are closed.
func (c *Connector) Close() error { return c.cluster.Close() }

// dialConfig returns the configuration for connections to one node.
func (s *extras) dialConfig(cfg *Config, host Host) (*pgx.ConnConfig, error) {
	config, err := cfg.ConnConfig(host)
	if err != nil {
		return nil, err
	}
	if s.dial != nil {
		config.DialFunc = s.dial
	}
	if s.lookup != nil {
		config.LookupFunc = s.lookup
	}
	config.OnNotice = s.notice
	config.OnNotification = s.notification
	if s.pgxTracer != nil {
		config.Tracer = s.pgxTracer
	}
	return config, nil
}

// A beforeConnectError is an error of the function of [WithBeforeConnect]. It says nothing about the
// node.
type beforeConnectError struct{ error }

func (e *beforeConnectError) Error() string { return "WithBeforeConnect: " + e.error.Error() }

func (e *beforeConnectError) Unwrap() error { return e.error }

// nextConfig returns a copy of config for one attempt to connect, as WithBeforeConnect changes it.
func (s *extras) nextConfig(ctx context.Context, config *pgx.ConnConfig) (*pgx.ConnConfig, error) {
	config = config.Copy()
	if s.beforeConnect == nil {
		return config, nil
	}
	if err := s.beforeConnect(ctx, config); err != nil {
		return nil, &beforeConnectError{err}
	}
	return config, nil
}
