package helios

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"os"
	"strings"

	"github.com/heliosdb/helios/internal/driver/engine"
)

// Names under which the driver is registered. The second is for ent, which accepts any name
// that starts with "postgres".
const (
	driverName    = "helios"
	driverNameEnt = "postgres-helios"
)

func init() {
	sql.Register(driverName, Driver{})
	sql.Register(driverNameEnt, Driver{})
}

// Driver is the database/sql driver. It is registered as "helios", and as
// "postgres-helios" for libraries that recognize PostgreSQL by the name of the driver.
type Driver struct {
	connector *Connector // the Connector to which the Driver belongs; nil for the registered driver
}

// OpenConnector implements driver.DriverContext. database/sql calls it once for each
// *sql.DB.
func (Driver) OpenConnector(dsn string) (driver.Connector, error) {
	cfg, err := ParseDSN(dsn)
	if err != nil {
		return nil, err
	}
	return NewConnector(cfg)
}

// opened has the connectors of [Driver.Open].
var opened engine.Registry[*Connector]

// Open implements driver.Driver. database/sql calls OpenConnector instead. Connections with the same dsn and environment share a
// cluster, which is closed with the last of them. Its pools have no limit, unless pool_max_conns is set.
func (Driver) Open(dsn string) (driver.Conn, error) {
	return opened.Open(dsn, func() (*Connector, error) {
		cfg, err := ParseDSN(dsn)
		if err != nil {
			return nil, err
		}
		if !strings.Contains(dsn+unquoted(os.Getenv(defaultsVariable)), "pool_max_conns") {
			cfg.PoolMaxConns = engine.NoLimit
		}
		return NewConnector(cfg)
	}, func(c *Connector) (driver.Conn, *engine.Conn, error) {
		conn, err := c.connect(context.Background())
		return (*Conn)(conn), conn, err
	})
}

// Open opens a database handle for the cluster that dsn describes. In contrast to
// [sql.Open] it accepts options. Like [sql.Open] it does not connect yet.
func Open(dsn string, options ...ClusterOption) (*sql.DB, error) {
	cfg, err := ParseDSN(dsn)
	if err != nil {
		return nil, err
	}
	connector, err := NewConnector(cfg, options...)
	if err != nil {
		return nil, err
	}
	return sql.OpenDB(connector), nil
}
