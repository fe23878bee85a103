package heliospq

import (
	"database/sql/driver"
	"encoding/binary"
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
	"unsafe"

	"github.com/jackc/pgx/v5/pgtype"
	"github.com/lib/pq"

	"github.com/heliosdb/helios/internal/driver/engine"
)

// A codec converts arguments and results as lib/pq does. It is safe for concurrent use.
type codec struct {
	binaryParameters bool
	times            times
}

// CheckNamedValue implements driver.NamedValueChecker. As in lib/pq (conn.go), slices become arrays, a uint64 may be
// larger than an int64, and database/sql converts everything else.
func (c *conn) CheckNamedValue(nv *driver.NamedValue) (err error) {
	if n, ok := nv.Value.(int); ok {
		nv.Value = int64(n)
	}
	if driver.IsValue(nv.Value) || engine.IsOption(nv.Value) {
		return nil
	}
	if v, ok := nv.Value.(interface{ BinaryValue() ([]byte, error) }); ok && c.codec.binaryParameters {
		nv.Value, err = v.BinaryValue()
		return err
	}
	if _, ok := nv.Value.(driver.Valuer); ok {
		return driver.ErrSkip
	}
	v := reflect.ValueOf(nv.Value)
	for v.Kind() == reflect.Pointer {
		v = v.Elem()
	}
	switch {
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		nv.Value, err = pq.Array(v.Interface()).Value()
		return err
	case v.Kind() == reflect.Uint64 && v.Uint() >= math.MaxInt64:
		nv.Value = strconv.FormatUint(v.Uint(), 10)
		return nil
	default:
		return driver.ErrSkip
	}
}

// appendArguments is a pool.Encoder. The server gets every value as text and parses it, as with lib/pq (encode.go).
// Strings and bytes for a bytea are the value itself.
func (c *codec) appendArguments(b []byte, types []uint32, args []any) ([]byte, error) {
	b = binary.BigEndian.AppendUint16(b, uint16(len(args)))
	for i, arg := range args {
		format := uint16(pgtype.TextFormatCode)
		if c.isBinary(arg, types, i) {
			format = pgtype.BinaryFormatCode
		}
		b = binary.BigEndian.AppendUint16(b, format)
	}
	b = binary.BigEndian.AppendUint16(b, uint16(len(args)))
	for _, arg := range args {
		b = binary.BigEndian.AppendUint32(b, math.MaxUint32) // NULL
		if bytes, ok := arg.([]byte); arg == nil || (ok && bytes == nil) {
			continue
		}
		start := len(b)
		var err error
		if b, err = c.appendValue(b, arg); err != nil {
			return b, err
		}
		binary.BigEndian.PutUint32(b[start-4:], uint32(len(b)-start))
	}
	return b, nil
}

// untyped is engine.Dialect.Untyped. Only a bytea gets another value than other types. The server reads valid text without
// a backslash as the same bytes (byteain in varlena.c), unless it converts the text to another encoding.
func (c *codec) untyped(args []any) (untyped, needsUTF8 bool) {
	if c.binaryParameters { // lib/pq does not ask for the types either
		return true, false
	}
	for _, arg := range args {
		var text string
		switch v := arg.(type) {
		case string:
			text = v
		case []byte:
			text = unsafe.String(unsafe.SliceData(v), len(v)) // only for this call
		}
		if strings.ContainsAny(text, "\\\x00") || !utf8.ValidString(text) {
			return false, false
		}
		needsUTF8 = needsUTF8 || utf8.RuneCountInString(text) != len(text)
	}
	return true, needsUTF8
}

// isBinary reports whether arg, the argument with the index i, is sent in the binary format.
func (c *codec) isBinary(arg any, types []uint32, i int) bool {
	forBytea := i < len(types) && types[i] == pgtype.ByteaOID
	switch arg.(type) {
	case []byte:
		return forBytea || c.binaryParameters
	case string:
		return forBytea && !c.binaryParameters
	default:
		return false
	}
}

// appendValue appends the text of a driver.Value that is not nil.
func (c *codec) appendValue(b []byte, value any) ([]byte, error) {
	switch v := value.(type) {
	case int64:
		return strconv.AppendInt(b, v, 10), nil
	case float64:
		return strconv.AppendFloat(b, v, 'f', -1, 64), nil
	case bool:
		return strconv.AppendBool(b, v), nil
	case string:
		return append(b, v...), nil
	case []byte:
		return append(b, v...), nil
	case time.Time:
		return c.times.appendText(b, v), nil
	default:
		return b, fmt.Errorf("pq: encode: unknown type for %T", v)
	}
}
