package pgfake

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/heliosdb/helios/wal"
)

// apply returns a term that applies f to the value of t.
func apply(t term, f func(value) (value, error)) term {
	return term{"?column?", func(e *env) (value, error) {
		v, err := t.eval(e)
		if err != nil {
			return v, err
		}
		return f(v)
	}}
}

// arithmetic returns an operator for integers.
func arithmetic(f func(x, y int64) int64) func(a, b value) (value, error) {
	return func(a, b value) (value, error) {
		x, okX := asInt(a.v)
		y, okY := asInt(b.v)
		if !okX || !okY {
			return value{nil, a.oid}, nil
		}
		return value{f(x, y), a.oid}, nil
	}
}

// combine returns a term for a binary operator.
func combine(left, right term, f func(a, b value) (value, error)) term {
	return term{"?column?", func(e *env) (value, error) {
		a, err := left.eval(e)
		if err != nil {
			return a, err
		}
		b, err := right.eval(e)
		if err != nil {
			return b, err
		}
		if v, err := f(a, b); !e.q.Describing || err == nil {
			return v, err
		}
		return value{nil, a.oid}, nil
	}}
}

// compare compares LSNs, numbers and texts.
func compare(op string, a, b value) (value, error) {
	if a.v == nil || b.v == nil {
		return value{nil, pgtype.BoolOID}, nil
	}
	c := order(a.v, b.v)
	holds := map[string]bool{
		"=": c == 0, "<>": c != 0, "!=": c != 0, "<": c < 0, "<=": c <= 0, ">": c > 0, ">=": c >= 0,
	}
	return value{holds[op], pgtype.BoolOID}, nil
}

// order compares two values like cmp.Compare: as LSNs if both can be converted, otherwise as
// numbers or as texts.
func order(a, b any) int {
	if x, ok := asLSN(a); ok {
		if y, ok := asLSN(b); ok {
			return cmp.Compare(x, y)
		}
	}
	x, okX := asInt(a)
	y, okY := asInt(b)
	if okX && okY {
		return cmp.Compare(x, y)
	}
	return strings.Compare(asText(a), asText(b))
}

// divide divides integers. The result is NULL if a value is not an integer.
func divide(a, b value) (value, error) {
	x, okX := asInt(a.v)
	y, okY := asInt(b.v)
	switch {
	case !okX || !okY:
		return value{nil, a.oid}, nil
	case y == 0:
		return value{}, &Error{Code: "22012", Message: "division by zero"}
	default:
		return value{x / y, a.oid}, nil
	}
}

// convert casts a value to a type.
func convert(v value, oid uint32) (value, error) {
	if v.v == nil {
		return value{nil, oid}, nil
	}
	switch oid {
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.OIDOID:
		if n, ok := asInt(v.v); ok {
			return value{n, oid}, nil
		}
	case pgtype.TextOID, pgtype.NameOID:
		return value{asText(v.v), oid}, nil
	case xid8OID:
		return value{v.v, oid}, nil
	case LSNOID:
		if lsn, ok := asLSN(v.v); ok {
			return value{lsn, oid}, nil
		}
	case v.oid:
		return v, nil
	}
	return value{}, &Error{Code: "22P02", Message: "pgfake cannot cast " + asText(v.v)}
}

// asInt converts a number, a boolean or the text of a number.
func asInt(v any) (int64, bool) {
	switch v := v.(type) {
	case int64:
		return v, true
	case bool:
		if v {
			return 1, true
		}
		return 0, true
	case string:
		n, err := strconv.ParseInt(v, 10, 64)
		return n, err == nil
	default:
		return 0, false
	}
}

// asLSN converts an LSN, its text, or its eight bytes as a number.
func asLSN(v any) (wal.LSN, bool) {
	switch v := v.(type) {
	case wal.LSN:
		return v, true
	case int64:
		return wal.LSN(uint64(v)), true
	case string:
		lsn, err := wal.ParseLSN(v)
		return lsn, err == nil
	default:
		return 0, false
	}
}

// asText returns PostgreSQL's text form.
func asText(v any) string {
	switch v := v.(type) {
	case uint64:
		return strconv.FormatUint(v, 10)
	case string:
		return v
	case int64:
		return strconv.FormatInt(v, 10)
	case bool:
		return strconv.FormatBool(v)
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64)
	case wal.LSN:
		return v.String()
	default:
		return ""
	}
}
