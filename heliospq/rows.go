package heliospq

import (
	"database/sql/driver"
	"encoding/hex"
	"fmt"
	"io"
	"math"
	"reflect"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/lib/pq/oid"
)

// engineRows are the rows of the engine.
type engineRows interface {
	driver.RowsNextResultSet
	Field(i int) *pgconn.FieldDescription
}

// rows converts the errors of the engine's rows, and describes their columns as lib/pq does (rows.go).
type rows struct {
	engineRows
	done func() // see withinTx
}

// Next implements driver.Rows.
func (r rows) Next(dest []driver.Value) error { return unlessEOF(r.engineRows.Next(dest)) }

// NextResultSet implements driver.RowsNextResultSet.
func (r rows) NextResultSet() error { return unlessEOF(r.engineRows.NextResultSet()) }

// Close implements driver.Rows.
func (r rows) Close() error {
	defer r.done()
	return convertError(r.engineRows.Close(), "")
}

func unlessEOF(err error) error {
	if err == io.EOF { //nolint:errorlint // database/sql compares it in the same way
		return err
	}
	return convertError(err, "")
}

// ColumnTypeDatabaseTypeName implements driver.RowsColumnTypeDatabaseTypeName.
func (r rows) ColumnTypeDatabaseTypeName(i int) string {
	return oid.TypeName[oid.Oid(r.Field(i).DataTypeOID)]
}

// varHeader is the number that PostgreSQL adds to the length in a type modifier (VARHDRSZ).
const varHeader = 4

// ColumnTypeLength implements driver.RowsColumnTypeLength.
func (r rows) ColumnTypeLength(i int) (int64, bool) {
	switch f := r.Field(i); f.DataTypeOID {
	case pgtype.TextOID, pgtype.ByteaOID:
		return math.MaxInt64, true
	case pgtype.VarcharOID, pgtype.BPCharOID:
		return int64(f.TypeModifier - varHeader), true
	case pgtype.VarbitOID, pgtype.BitOID:
		return int64(f.TypeModifier), true
	default:
		return 0, false
	}
}

// ColumnTypePrecisionScale implements driver.RowsColumnTypePrecisionScale.
func (r rows) ColumnTypePrecisionScale(i int) (precision, scale int64, ok bool) {
	f := r.Field(i)
	if f.DataTypeOID != pgtype.NumericOID && f.DataTypeOID != pgtype.NumericArrayOID {
		return 0, 0, false
	}
	mod := f.TypeModifier - varHeader
	return int64((mod >> 16) & 0xffff), int64(mod & 0xffff), true
}

// ColumnTypeScanType implements driver.RowsColumnTypeScanType.
func (r rows) ColumnTypeScanType(i int) reflect.Type {
	switch r.Field(i).DataTypeOID {
	case pgtype.Int8OID:
		return reflect.TypeFor[int64]()
	case pgtype.Int4OID:
		return reflect.TypeFor[int32]()
	case pgtype.Int2OID:
		return reflect.TypeFor[int16]()
	case pgtype.Float8OID:
		return reflect.TypeFor[float64]()
	case pgtype.Float4OID:
		return reflect.TypeFor[float32]()
	case pgtype.VarcharOID, pgtype.TextOID, pgtype.VarbitOID, pgtype.BitOID:
		return reflect.TypeFor[string]()
	case pgtype.BoolOID:
		return reflect.TypeFor[bool]()
	case pgtype.DateOID, pgtype.TimeOID, pgtype.TimetzOID, pgtype.TimestampOID, pgtype.TimestamptzOID:
		return reflect.TypeFor[time.Time]()
	case pgtype.ByteaOID:
		return reflect.TypeFor[[]byte]()
	default:
		return reflect.TypeFor[any]()
	}
}

// reader is engine.Dialect.Reader, with the values of textDecode in lib/pq's encode.go.
func (c *codec) reader(f pgconn.FieldDescription, parameter func(string) string) func([]byte) (driver.Value, error) {
	if f.Format == pgtype.BinaryFormatCode {
		if f.DataTypeOID == pgtype.ByteaOID {
			return readBytes
		}
		return func([]byte) (driver.Value, error) {
			return nil, fmt.Errorf("its type has changed to %d while the statement was sent: repeat the statement", f.DataTypeOID)
		}
	}
	switch f.DataTypeOID {
	case pgtype.QCharOID, pgtype.BPCharOID, pgtype.VarcharOID, pgtype.TextOID:
		return func(src []byte) (driver.Value, error) { return string(src), nil }
	case pgtype.BoolOID:
		return func(src []byte) (driver.Value, error) { return string(src) == "t", nil }
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID:
		return func(src []byte) (driver.Value, error) { return strconv.ParseInt(string(src), 10, 64) }
	case pgtype.Float4OID, pgtype.Float8OID:
		return func(src []byte) (driver.Value, error) { return strconv.ParseFloat(string(src), 64) }
	case pgtype.ByteaOID:
		return parseBytea
	case pgtype.TimestamptzOID:
		return func(src []byte) (driver.Value, error) { return c.times.parse(c.times.zone(parameter("TimeZone")), src) }
	case pgtype.TimestampOID, pgtype.DateOID:
		return func(src []byte) (driver.Value, error) { return c.times.parse(nil, src) }
	case pgtype.TimeOID, pgtype.TimetzOID:
		return parseTimeOfDay
	default:
		return readBytes
	}
}

// readBytes returns a copy of src, which is not nil even if it is empty.
func readBytes(src []byte) (driver.Value, error) {
	return append(make([]byte, 0, len(src)), src...), nil
}

// parseBytea reads both text formats of a bytea (https://www.postgresql.org/docs/current/datatype-binary.html).
func parseBytea(src []byte) (driver.Value, error) {
	value := make([]byte, 0, len(src)/2)
	if len(src) >= 2 && string(src[:2]) == `\x` {
		return hex.AppendDecode(value, src[2:])
	}
	for len(src) > 0 {
		switch {
		case src[0] != '\\':
			value, src = append(value, src[0]), src[1:]
		case len(src) >= 2 && src[1] == '\\':
			value, src = append(value, '\\'), src[2:]
		default:
			octal, err := strconv.ParseUint(string(src[1:min(4, len(src))]), 8, 8)
			if err != nil || len(src) < 4 {
				return nil, fmt.Errorf("invalid bytea sequence %q", src[:min(4, len(src))])
			}
			value, src = append(value, byte(octal)), src[4:]
		}
	}
	return value, nil
}
