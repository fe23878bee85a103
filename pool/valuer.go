package pool

import (
	"database/sql/driver"
	"fmt"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5/pgtype"
)

// withValuerTexts replaces each driver.Valuer that returns a text by this text, which the server then parses. pgx would
// parse it and encode the result again (encodePlanDriverValuer in pgtype.go). That flattens arrays with several
// dimensions, and rounds numbers in JSON. Values that the codec of their parameter knows are left to it.
func withValuerTexts(types *pgtype.Map, oids []uint32, args []any) []any {
	own := false // args belongs to the application
	for i, arg := range args {
		valuer, ok := arg.(driver.Valuer)
		if !ok || i >= len(oids) || isNil(arg) {
			continue
		}
		t, known := types.TypeForOID(oids[i])
		if _, hasCodec := types.TypeForValue(arg); hasCodec && !known { // pgx then uses the codec of the value
			continue
		}
		if known && (t.Codec.PlanEncode(types, t.OID, pgtype.BinaryFormatCode, arg) != nil || t.Codec.PlanEncode(types, t.OID, pgtype.TextFormatCode, arg) != nil) {
			continue
		}
		value, err := valuer.Value()
		if !own {
			args, own = slices.Clone(args), true
		}
		args[i] = valued{arg, value, err}
		if err != nil {
			continue
		}
		switch v := value.(type) {
		case string:
			args[i] = v
		case []byte:
			if known && v != nil && isArray(t) {
				args[i] = string(v)
			}
		}
	}
	return args
}

// valued is the result of a driver.Valuer, so that pgx does not call it again.
type valued struct {
	arg   any
	value driver.Value
	err   error
}

// Value implements driver.Valuer.
func (v valued) Value() (driver.Value, error) { return v.value, v.err }

// GoString makes the errors of pgx show the application's argument.
func (v valued) GoString() string { return fmt.Sprintf("%#v", v.arg) }

func isArray(t *pgtype.Type) bool {
	_, ok := t.Codec.(*pgtype.ArrayCodec)
	return ok
}

// isNil reports whether arg is a nil pointer, slice or map. pgx has its own rules for those.
func isNil(arg any) bool {
	v := reflect.ValueOf(arg)
	return slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, v.Kind()) && v.IsNil()
}
