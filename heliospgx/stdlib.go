package heliospgx

import (
	"context"
	"database/sql"
	"database/sql/driver"

	"github.com/heliosdb/helios"
)

// OpenDBFromPool takes the place of stdlib.OpenDBFromPool. The result shares the connections and sessions of pool.
// Closing it leaves the pool open.
func OpenDBFromPool(pool *Pool) *sql.DB { return sql.OpenDB(poolConnector{pool}) }

// A poolConnector is a driver.Connector without a method Close.
type poolConnector struct{ pool *Pool }

// Connect implements driver.Connector.
func (c poolConnector) Connect(ctx context.Context) (driver.Conn, error) {
	dc, err := c.pool.cluster.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return (*helios.Conn)(dc), nil
}

// Driver implements driver.Connector.
func (c poolConnector) Driver() driver.Driver { return c.pool.db.Driver() }
