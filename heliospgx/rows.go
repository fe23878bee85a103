package heliospgx

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/heliosdb/helios/internal/driver/engine"
)

// A result has the rows of one statement.
type result interface {
	Next() [][]byte // nil after the last row
	Fields() []pgconn.FieldDescription
	TypeMap() *pgtype.Map
	Close() (pgconn.CommandTag, error)
}

// rows implements pgx.Rows.
type rows struct {
	raw    result // nil if the statement has failed
	pool   *Pool  // gets conn back after Close; nil if another object holds the connection
	conn   *engine.Conn
	values [][]byte // the current row
	tag    pgconn.CommandTag
	err    error
	closed bool
}

// query executes sql on dc. If that fails, the returned rows report the same error.
func query(ctx context.Context, dc *engine.Conn, sql string, args []any) (*rows, error) {
	raw, err := dc.Query(ctx, sql, args)
	if err != nil {
		return failedRows(err), err
	}
	return &rows{raw: raw}, nil
}

// failedRows returns closed rows with an error.
func failedRows(err error) *rows { return &rows{err: err, closed: true} }

// Close implements pgx.Rows.
func (r *rows) Close() {
	if r.closed {
		return
	}
	r.closed, r.values = true, nil
	tag, err := r.raw.Close()
	if r.err == nil {
		r.tag, r.err = tag, err
	}
	if r.pool != nil {
		r.pool.giveBack(r.conn)
	}
	r.pool, r.conn = nil, nil
}

// isClosed implements openResult.
func (r *rows) isClosed() bool { return r.closed }

// finish implements openResult.
func (r *rows) finish() { r.Close() }

// fail closes the rows because of err, and returns it.
func (r *rows) fail(err error) error {
	if r.err == nil {
		r.err = err
	}
	r.Close()
	return err
}

// Err implements pgx.Rows.
func (r *rows) Err() error { return r.err }

// CommandTag implements pgx.Rows.
func (r *rows) CommandTag() pgconn.CommandTag { return r.tag }

// FieldDescriptions implements pgx.Rows.
func (r *rows) FieldDescriptions() []pgconn.FieldDescription {
	if r.raw == nil {
		return nil
	}
	return r.raw.Fields()
}

// Next implements pgx.Rows.
func (r *rows) Next() bool {
	if r.closed {
		return false
	}
	r.values = r.raw.Next()
	if r.values == nil {
		r.Close()
		return false
	}
	return true
}

// Scan implements pgx.Rows.
func (r *rows) Scan(dest ...any) error {
	if r.closed {
		return r.closedError()
	}
	var err error
	if scanner, ok := onlyRowScanner(dest); ok {
		err = scanner.ScanRow(r)
	} else {
		err = pgx.ScanRow(r.raw.TypeMap(), r.raw.Fields(), r.values, dest...)
	}
	if err != nil {
		return r.fail(err)
	}
	return nil
}

// onlyRowScanner returns the destination if there is only one and it is a pgx.RowScanner.
func onlyRowScanner(dest []any) (pgx.RowScanner, bool) {
	if len(dest) != 1 {
		return nil, false
	}
	scanner, ok := dest[0].(pgx.RowScanner)
	return scanner, ok
}

// closedError returns the error for the use of closed rows.
func (r *rows) closedError() error {
	if r.err != nil {
		return r.err
	}
	return errors.New("rows is closed")
}

// Values implements pgx.Rows.
func (r *rows) Values() ([]any, error) {
	if r.closed {
		return nil, r.closedError()
	}
	values := make([]any, len(r.values))
	for i, src := range r.values {
		var err error
		values[i], err = decode(r.raw.TypeMap(), &r.raw.Fields()[i], src)
		if err != nil {
			return nil, r.fail(err)
		}
	}
	return values, nil
}

// decode returns a value as the type that pgx prefers for it. If pgx does not know the type, the
// value is a string or, in the binary format, a []byte.
func decode(types *pgtype.Map, f *pgconn.FieldDescription, src []byte) (any, error) {
	if src == nil {
		return nil, nil //nolint:nilnil // the value of NULL
	}
	if t, ok := types.TypeForOID(f.DataTypeOID); ok {
		return t.Codec.DecodeValue(types, f.DataTypeOID, f.Format, src)
	}
	if f.Format == pgx.TextFormatCode {
		return string(src), nil
	}
	return append([]byte{}, src...), nil
}

// RawValues implements pgx.Rows.
func (r *rows) RawValues() [][]byte { return r.values }

// Conn implements pgx.Rows. It returns nil, because the connection belongs to the driver.
func (r *rows) Conn() *pgx.Conn { return nil }

// TypeMap implements pgx.Rows.
func (r *rows) TypeMap() *pgtype.Map {
	if r.raw == nil {
		return nil
	}
	return r.raw.TypeMap()
}

// row implements pgx.Row.
type row struct{ rows pgx.Rows }

// Scan implements pgx.Row.
func (r row) Scan(dest ...any) error {
	defer r.rows.Close()
	for _, d := range dest {
		if _, ok := d.(*pgtype.DriverBytes); ok && r.rows.Err() == nil {
			return fmt.Errorf("cannot scan into %T from QueryRow: its memory is reused when Scan returns", d)
		}
	}
	if !r.rows.Next() {
		if err := r.rows.Err(); err != nil {
			return err
		}
		return pgx.ErrNoRows
	}
	if err := r.rows.Scan(dest...); err != nil {
		return err
	}
	r.rows.Close()
	return r.rows.Err()
}
