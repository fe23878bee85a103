package share

import (
	"reflect"
	"strings"
	"time"
)

// Inert reports whether args can be encoded without code of the application, such as the method of a driver.Valuer.
// The leader encodes the arguments of a whole group, so all its reads would wait for that code.
func Inert(args []any) bool {
	for _, arg := range args {
		switch arg.(type) {
		case nil, string, int, int32, int64, bool, float64, []byte, time.Time:
		default:
			if !inert(reflect.TypeOf(arg)) {
				return false
			}
		}
	}
	return true
}

// onlyConverts reports whether the methods of t are known to do nothing but convert its value.
func onlyConverts(t reflect.Type) bool {
	switch t.PkgPath() {
	case "time", "net", "net/netip", "database/sql", "encoding/json", "github.com/jackc/pgx/v5/pgtype":
		return !strings.Contains(t.Name(), "[") // a generic type may contain one of the application
	case "github.com/lib/pq":
		return t.Kind() == reflect.Slice // not GenericArray
	default:
		return t.Kind() == reflect.Array && t.ConvertibleTo(uuidType)
	}
}

var uuidType = reflect.TypeFor[[16]byte]()

// deepest limits the pointers and dimensions of a type, which may be recursive.
const deepest = 4

// inert is like Inert, for the values of one type.
func inert(t reflect.Type) bool {
	for range deepest {
		switch kind := t.Kind(); {
		case onlyConverts(t):
			return true
		case kind == reflect.Pointer && t.NumMethod() == t.Elem().NumMethod(): // it has no methods of its own
			t = t.Elem()
		case kind == reflect.Pointer:
			return onlyConverts(t.Elem())
		case t.NumMethod() > 0:
			return false
		case kind == reflect.Slice, kind == reflect.Array:
			t = t.Elem()
		default:
			return kind != reflect.Struct && kind != reflect.Map && kind != reflect.Interface
		}
	}
	return false
}
