package rivals

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
)

// Empty opens database/sql with a driver that has no server and does no work. It returns the expected
// rows, with the allocations that every driver needs for them. So its time is the lower limit for drivers
// under database/sql.
func (o *Options) Empty() *Driver {
	db := sql.OpenDB(emptyDriver{})
	db.SetMaxIdleConns(o.Clients)
	return &Driver{Name: NameEmpty, Operations: onDB{db, ids(o.Rows)}.operations(), Close: db.Close}
}

// emptyDriver is the driver of Empty, and its connector.
type emptyDriver struct{}

func (d emptyDriver) Driver() driver.Driver                        { return d }
func (d emptyDriver) Connect(context.Context) (driver.Conn, error) { return d.Open("") }

func (emptyDriver) Open(string) (driver.Conn, error) {
	return &emptyConn{rows: emptyRows{name: []byte(name)}}, nil
}

// An emptyConn is a connection of emptyDriver, and its transaction.
type emptyConn struct{ rows emptyRows }

func (*emptyConn) Prepare(string) (driver.Stmt, error)      { return nil, errors.ErrUnsupported }
func (*emptyConn) CheckNamedValue(*driver.NamedValue) error { return nil }
func (*emptyConn) Close() error                             { return nil }
func (c *emptyConn) Begin() (driver.Tx, error)              { return c, nil }
func (*emptyConn) Commit() error                            { return nil }
func (*emptyConn) Rollback() error                          { return nil }

func (c *emptyConn) BeginTx(context.Context, driver.TxOptions) (driver.Tx, error) { return c, nil }

func (*emptyConn) ExecContext(context.Context, string, []driver.NamedValue) (driver.Result, error) {
	return driver.RowsAffected(1), nil
}

// QueryContext returns the row whose ID is the argument. Without an argument it returns the list.
func (c *emptyConn) QueryContext(_ context.Context, _ string, args []driver.NamedValue) (driver.Rows, error) {
	c.rows.id, c.rows.left = 1, listRows
	if len(args) > 0 {
		c.rows.id, _ = args[0].Value.(int)
		c.rows.left = 1
	}
	return &c.rows, nil
}

// emptyRows are the rows of an emptyConn.
type emptyRows struct {
	id, left int
	name     []byte // as it would arrive from a server
}

// columns are the names of the columns that all reads return.
var columns = []string{"id", "name"}

func (*emptyRows) Columns() []string { return columns }
func (*emptyRows) Close() error      { return nil }

func (r *emptyRows) Next(dest []driver.Value) error {
	if r.left == 0 {
		return io.EOF
	}
	r.left--
	dest[0], dest[1] = int64(r.id), string(r.name)
	return nil
}
