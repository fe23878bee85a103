package pool

import (
	"encoding/binary"
	"math"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

// maxParams is the maximum number of parameters of a Bind message.
const maxParams = 65535

// unnamedHead is the beginning of a Bind message for the unnamed statement.
var unnamedHead = beginBind(nil, "")

// sizeOf returns the total length of the strings and byte slices in args.
func sizeOf(args []any) int {
	size := 0
	for _, arg := range args {
		switch v := arg.(type) {
		case string:
			size += len(v)
		case []byte:
			size += len(v)
		}
	}
	return size
}

// appendFormats appends a list of format codes.
func appendFormats(b []byte, formats []int16) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(len(formats)))
	for _, format := range formats {
		b = binary.BigEndian.AppendUint16(b, uint16(format))
	}
	return b
}

// appendBuilt appends the formats and the values of arguments that pgx has encoded.
func appendBuilt(b []byte, from *pgx.ExtendedQueryBuilder) []byte {
	b = appendFormats(b, from.ParamFormats)
	b = binary.BigEndian.AppendUint16(b, uint16(len(from.ParamValues)))
	for _, v := range from.ParamValues {
		if v == nil {
			b = append(b, 0xff, 0xff, 0xff, 0xff) // NULL
			continue
		}
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(v))), v...)
	}
	return b
}

// appendSimple appends what pgx and appendBuilt would append, in a tenth of the time. It returns false if only pgx can
// encode one of the arguments, or if one is invalid. pgx then returns the error.
func appendSimple(b []byte, params []paramKind, args []any) ([]byte, bool) {
	if len(params) != len(args) {
		return b, false
	}
	b = binary.BigEndian.AppendUint16(b, uint16(len(args)))
	formats := len(b)
	for range args {
		b = append(b, 0, pgtype.BinaryFormatCode)
	}
	b = binary.BigEndian.AppendUint16(b, uint16(len(args)))
	for i, arg := range args {
		var n int64
		switch v := arg.(type) {
		case string: // the server parses it, whatever the type of the parameter
			b[formats+2*i+1] = pgtype.TextFormatCode
			b = append(binary.BigEndian.AppendUint32(b, uint32(len(v))), v...)
			continue
		case []byte:
			if params[i] != paramBytea || v == nil {
				return b, false
			}
			b = append(binary.BigEndian.AppendUint32(b, uint32(len(v))), v...)
			continue
		case bool:
			if params[i] != paramBool {
				return b, false
			}
			b = append(b, 0, 0, 0, 1, 0)
			if v {
				b[len(b)-1] = 1
			}
			continue
		case float64:
			if params[i] != paramFloat8 {
				return b, false
			}
			b = binary.BigEndian.AppendUint64(append(b, 0, 0, 0, 8), math.Float64bits(v))
			continue
		case int:
			n = int64(v)
		case int32:
			n = int64(v)
		case int64:
			n = v
		default:
			return b, false
		}
		switch kind := params[i]; {
		case kind == paramInt8:
			b = binary.BigEndian.AppendUint64(append(b, 0, 0, 0, 8), uint64(n))
		case kind == paramInt4 && n == int64(int32(n)):
			b = binary.BigEndian.AppendUint32(append(b, 0, 0, 0, 4), uint32(n))
		case kind == paramInt2 && n == int64(int16(n)):
			b = binary.BigEndian.AppendUint16(append(b, 0, 0, 0, 2), uint16(n))
		default:
			return b, false
		}
	}
	return b, true
}

// A paramKind is the type of a parameter whose binary format appendSimple knows.
type paramKind uint8

const (
	paramOther paramKind = iota
	paramBool
	paramBytea
	paramFloat8
	paramInt2
	paramInt4
	paramInt8
)

// paramKinds returns the kinds of the parameters. A type for which the application has registered its own
// codec is paramOther.
func paramKinds(types *pgtype.Map, oids []uint32) []paramKind {
	kinds := make([]paramKind, len(oids))
	for i, oid := range oids {
		known, ok := paramTypes[oid]
		if t, registered := types.TypeForOID(oid); ok && registered && t.Codec == known.codec {
			kinds[i] = known.kind
		}
	}
	return kinds
}

// paramTypes contains the types of paramKind with pgx's own codecs.
var paramTypes = map[uint32]struct {
	codec pgtype.Codec
	kind  paramKind
}{
	pgtype.BoolOID:   {pgtype.BoolCodec{}, paramBool},
	pgtype.ByteaOID:  {pgtype.ByteaCodec{}, paramBytea},
	pgtype.Float8OID: {pgtype.Float8Codec{}, paramFloat8},
	pgtype.Int2OID:   {pgtype.Int2Codec{}, paramInt2},
	pgtype.Int4OID:   {pgtype.Int4Codec{}, paramInt4},
	pgtype.Int8OID:   {pgtype.Int8Codec{}, paramInt8},
}
