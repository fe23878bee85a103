package pool

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"
)

// argument returns a random argument of a type that applications use.
func argument(random *rand.Rand) any {
	n := random.Uint64() >> random.IntN(64)
	texts := []string{"", "true", "42", "-7.5", "élan\n", strings.Repeat("x", 300)}
	choices := []any{
		nil, n%2 == 0, int(n), -int64(n >> 1), int32(n), int16(n), n >> 1, math.Float64frombits(n), float32(n),
		texts[n%6], []byte(texts[n%6]), []byte(nil), new(int64), (*string)(nil),
	}
	return choices[random.IntN(len(choices))]
}

// The driver encodes simple arguments itself. The server must get the same bytes as from pgx.
func TestArgumentsAreEncodedAsByPgx(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	oids := []uint32{
		pgtype.BoolOID, pgtype.ByteaOID, pgtype.Float4OID, pgtype.Float8OID, pgtype.Int2OID, pgtype.Int4OID,
		pgtype.Int8OID, pgtype.TextOID, pgtype.NumericOID, pgtype.JSONBOID, 99999,
	}
	types := pgtype.NewMap()
	simple := 0
	for range 20_000 {
		var desc pgconn.StatementDescription
		var args []any
		for range random.IntN(4) {
			desc.ParamOIDs, args = append(desc.ParamOIDs, oids[random.IntN(len(oids))]), append(args, argument(random))
		}
		got, ok := appendSimple(nil, paramKinds(types, desc.ParamOIDs), args)
		if !ok {
			continue
		}
		simple++
		var builder pgx.ExtendedQueryBuilder
		if err := builder.Build(types, &desc, args); err != nil {
			t.Fatalf("%v for types %v: %x, but pgx returns %v", args, desc.ParamOIDs, got, err)
		}
		if want := appendBuilt(nil, &builder); !bytes.Equal(got, want) {
			t.Fatalf("%v for types %v: %x, but pgx sends %x", args, desc.ParamOIDs, got, want)
		}
	}
	if simple < 5_000 {
		t.Errorf("only %d of 20,000 lists of arguments were encoded without pgx", simple)
	}
}

// money is a codec of an application.
type money struct{ pgtype.Int8Codec }

func TestTheCodecOfTheApplicationEncodes(t *testing.T) {
	types := pgtype.NewMap()
	types.RegisterType(&pgtype.Type{Name: "int8", OID: pgtype.Int8OID, Codec: money{}})
	if _, simple := appendSimple(nil, paramKinds(types, []uint32{pgtype.Int8OID}), []any{int64(1)}); simple {
		t.Error("an argument was encoded without the codec that the application has registered")
	}
}

// The messages must be those that pgproto3 reads and writes.
func TestMessagesOfTheOutbox(t *testing.T) {
	var sent bytes.Buffer
	o := outbox{to: &sent}
	o.parse("a", "SELECT $1")
	o.describe("a")
	o.forget("b")
	o.executeBinary("c")
	o.add(describePortal)
	o.add(syncMessage)
	o.addTexts('Q', "SELECT 1")
	o.addTexts('f', "no")
	o.add(terminateMessage)
	if err := o.send(); err != nil {
		t.Fatal(err)
	}
	var want []byte
	for _, m := range []pgproto3.FrontendMessage{
		&pgproto3.Parse{Name: "a", Query: "SELECT $1"}, &pgproto3.Describe{ObjectType: 'S', Name: "a"},
		&pgproto3.Close{ObjectType: 'S', Name: "b"}, &pgproto3.Bind{PreparedStatement: "c", ResultFormatCodes: []int16{1}},
		&pgproto3.Execute{}, &pgproto3.Describe{ObjectType: 'P'}, &pgproto3.Sync{},
		&pgproto3.Query{String: "SELECT 1"}, &pgproto3.CopyFail{Message: "no"}, &pgproto3.Terminate{},
	} {
		var err error
		if want, err = m.Encode(want); err != nil {
			t.Fatal(err)
		}
	}
	if !bytes.Equal(sent.Bytes(), want) {
		t.Errorf("sent\n%q, want\n%q", sent.Bytes(), want)
	}
}

// PostgreSQL closes the connection if a message has more than 1 GiB.
func TestTooLongStatementsAreRefusedBeforeTheyAreSent(t *testing.T) {
	onWire(t, func(w *wired) {
		value := strings.Repeat("x", 8<<20)
		args := slices.Repeat([]any{value}, 128)
		marks := make([]string, len(args))
		for i := range marks {
			marks[i] = fmt.Sprintf("$%d", i+1)
		}
		err := w.Bind(OneShot("SELECT "+strings.Join(marks, ",")), args, nil)
		if err == nil || !strings.Contains(err.Error(), "less than 1 GiB") {
			t.Errorf("the error is %v, want the limit of PostgreSQL", err)
		}
		w.NewCall().Text = "SELECT 1"
		if err := w.run(context.Background()); err != nil {
			t.Errorf("the next statement on the connection: %v", err)
		}
	})
}
