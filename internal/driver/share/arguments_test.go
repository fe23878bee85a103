package share

import (
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"net/netip"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

type (
	plainID   int64
	enum      string
	uuid      [16]byte
	secret    string
	byPointer int
	endless   []endless
)

func (*enum) Scan(any) error                    { return nil }
func (uuid) Value() (driver.Value, error)       { return "", nil }
func (secret) Value() (driver.Value, error)     { return "", nil }
func (*byPointer) MarshalJSON() ([]byte, error) { return nil, nil }

func TestOnlyArgumentsWithoutCodeOfTheApplicationAreInert(t *testing.T) {
	for want, args := range map[bool][]any{
		true: {
			nil, 1, uint8(1), "", new(""),
			[]string{},
			[][]int32{},
			plainID(1), enum(""),
			uuid{},
			[]uuid{},
			time.Second, new(time.Time),
			sql.NullString{},
			&sql.NullInt64{},
			pgtype.Numeric{},
			json.RawMessage{},
			netip.Addr{},
		},
		false: {
			secret(""), new(secret("")),
			[]secret{},
			new(byPointer(1)),
			struct{ S secret }{},
			map[string]any{},
			[]any{},
			endless{},
			sql.Null[secret]{},
			&sql.Null[secret]{},
			pgtype.FlatArray[secret]{},
		},
	} {
		for _, arg := range args {
			if got := Inert([]any{1, arg}); got != want {
				t.Errorf("Inert(%T) = %t, want %t", arg, got, want)
			}
		}
	}
}
