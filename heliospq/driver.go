package heliospq

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"reflect"
	"slices"
	"sync/atomic"

	"github.com/jmoiron/sqlx"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
)

// The second name is for ent, which accepts any name that starts with "postgres". sqlx must know that both use $1.
func init() {
	for _, name := range []string{"helios-pq", "postgres-helios-pq"} {
		sql.Register(name, Driver{})
		sqlx.BindDriver(name, sqlx.DOLLAR)
	}
}

// Driver is the database/sql driver. It is registered as "helios-pq", and as "postgres-helios-pq" for
// libraries that recognize PostgreSQL by the name of the driver.
type Driver struct {
	connector *Connector // nil for the registered driver
}

// Cluster returns the cluster of the *sql.DB to which d belongs; nil for the registered driver.
// [helios.ClusterOf] calls it.
func (d Driver) Cluster() *helios.Cluster {
	if d.connector == nil {
		return nil
	}
	return d.connector.Cluster()
}

// OpenConnector implements driver.DriverContext.
func (Driver) OpenConnector(dsn string) (driver.Connector, error) { return NewConnector(dsn) }

// opened has the connectors of [Driver.Open].
var opened engine.Registry[*Connector]

// Open implements driver.Driver. Connections with the same dsn and environment share a cluster, which is closed with the last of them.
func (Driver) Open(dsn string) (driver.Conn, error) {
	return opened.Open(dsn, func() (*Connector, error) { return NewConnector(dsn) }, func(c *Connector) (driver.Conn, *engine.Conn, error) {
		conn, err := c.connect(context.Background())
		if err != nil {
			return nil, nil, err
		}
		return conn, conn.inner, nil
	})
}

// Open is like sql.Open with the name "helios-pq", but accepts options.
func Open(dsn string, options ...helios.ClusterOption) (*sql.DB, error) {
	connector, err := NewConnector(dsn, options...)
	if err != nil {
		return nil, err
	}
	return sql.OpenDB(connector), nil
}

// A Connector opens connections on one cluster. It takes the place of pq.Connector.
type Connector struct {
	inner *helios.Connector
	codec *codec
}

// errTwoHooks means that an option has replaced the function that applies keys for TLS. Connections would not verify the server.
var errTwoHooks = errors.New("helios: WithBeforeConnect cannot be combined with sslinline, ssl_min_protocol_version or ssl_max_protocol_version: " +
	"leave these keys out, and change TLSConfig in the function")

// NewConnector returns a connector for [sql.OpenDB]. dsn has the syntax, the keys and the defaults of lib/pq. It
// may also have several hosts, and the keys of [helios.Keys].
func NewConnector(dsn string, options ...helios.ClusterOption) (*Connector, error) {
	s, err := parseDSN(dsn)
	if err != nil {
		return nil, err
	}
	c := &Connector{codec: &codec{binaryParameters: s.binaryParameters}}
	dialect := &engine.Dialect{Arguments: c.codec.appendArguments, Reader: c.codec.reader}
	if !s.keepsStatements {
		dialect.Untyped = c.codec.untyped
	}
	var hook atomic.Uintptr // the function of WithBeforeConnect that has prevailed
	useDialect := helios.WithOnOpen(func(opened *helios.Cluster) func() {
		cluster := (*engine.Cluster)(opened)
		cluster.UseDialect(dialect, s.levelByDefault)
		hook.Store(reflect.ValueOf(cluster.Config().BeforeConnect).Pointer())
		return nil
	})
	c.inner, err = helios.NewConnector(s.config, slices.Concat(s.options, []helios.ClusterOption{useDialect}, options)...)
	if err != nil {
		return nil, err
	}
	if s.changeTLS != nil && hook.Load() != reflect.ValueOf(s.changeTLS).Pointer() {
		return nil, errors.Join(errTwoHooks, c.Close())
	}
	return c, nil
}

// Connect implements driver.Connector. It does not need the network.
func (c *Connector) Connect(ctx context.Context) (driver.Conn, error) {
	opened, err := c.connect(ctx)
	if err != nil {
		return nil, err
	}
	return opened, nil
}

func (c *Connector) connect(ctx context.Context) (*conn, error) {
	inner, err := c.inner.Connect(ctx)
	if err != nil {
		return nil, err
	}
	public, err := helios.ConnOf(inner)
	return &conn{codec: c.codec, inner: (*engine.Conn)(public)}, err
}

// Driver implements driver.Connector.
func (c *Connector) Driver() driver.Driver { return Driver{c} }

// Cluster returns the cluster on which the connections run.
func (c *Connector) Cluster() *helios.Cluster { return c.inner.Cluster() }

// Close is like [helios.Connector.Close].
func (c *Connector) Close() error { return c.inner.Close() }
