package helios

import (
	"context"
	"database/sql"
	"database/sql/driver"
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

// Open implements driver.Driver. database/sql calls OpenConnector instead. A program that
// calls Open itself gets a connection with a cluster of its own. Closing the connection closes
// the cluster.
func (d Driver) Open(dsn string) (driver.Conn, error) {
	c, err := d.OpenConnector(dsn)
	if err != nil {
		return nil, err
	}
	conn, err := c.Connect(context.Background())
	if err != nil {
		return nil, err
	}
	conn.(*Conn).inner().OwnCluster() //nolint:forcetypeassert // Connect returns nothing else
	return conn, nil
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
