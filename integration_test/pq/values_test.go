package pq_test

import (
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"os"
	osexec "os/exec"
	"slices"
	"strings"
	"testing"
	"time"
	_ "time/tzdata" // the zones must not depend on the machine

	"github.com/lib/pq"
	"github.com/lib/pq/hstore"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

var seed = flag.Uint64("pq-seed", 1, "seed of the comparisons with lib/pq")

// A chooser makes the random choices of a test.
type chooser struct{ *rand.Rand }

func newChooser(t *testing.T) chooser {
	t.Helper()
	t.Logf("-pq-seed %d", *seed)
	return chooserOf(*seed)
}

func chooserOf(seed uint64) chooser { return chooser{rand.New(rand.NewPCG(seed, 0))} }

func pick[T any](r chooser, from ...T) T { return from[r.IntN(len(from))] }

// rounds returns n, or more outside the short mode.
func rounds(n int) int { return tier.Size(n, 10*n) }

const uuid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"

// literals has texts for each type.
var literals = [][]string{
	{"bool", "t", "f"},
	{"int2", "-32768", "7"},
	{"int4", "2147483647", "0"},
	{"int8", "-9223372036854775808", "9007199254740993"},
	{"oid", "4294967295"},
	{"float4", "0.1", "NaN", "-Infinity", "1e-40"},
	{"float8", "0.1", "Infinity", "-0", "1.7976931348623157e308"},
	{"numeric", "1.50", "NaN", "123456789012345678901234567890.5"},
	{"numeric(7,2)", "12.345"},
	{"money", "12.34"},
	{"text", "", "żółw \\ \t\n"},
	{"varchar", "a"},
	{"varchar(5)", "abc"},
	{"char(4)", "ab"},
	{`"char"`, "x"},
	{"name", "pg_class"},
	{"bytea", "", `\x00ff5c27`},
	{"blob", `\x00ff`},
	{"uuid", uuid},
	{"json", `{"a": 9007199254740993}`, "null"},
	{"jsonb", `{"b": [1.0, "x"]}`},
	{"xml", "<a/>"},
	{"date", "2026-06-01", "0044-03-15 BC", "infinity", "12345-01-01"},
	{"time", "12:34:56.789", "24:00:00", "00:00"},
	{"timetz", "12:34:56+00", "01:02:03.5-08", "24:00:00+05:30", "23:00:00+02:12:13"},
	{"timestamp", "2026-06-01 12:00", "0001-01-01 00:00:00.000001 BC", "-infinity", "294276-12-31 23:59:59"},
	{"timestamptz", "2026-06-01 12:00+00", "2026-11-01 05:30+00", "1850-01-01 00:00+00", "infinity", "0100-02-03 04:05:06.7+00 BC"},
	{"interval", "1 year 2 days 00:00:03.5", "-5 hours"},
	{"inet", "10.0.0.1", "::1/64"},
	{"cidr", "10.0.0.0/8"},
	{"macaddr", "08:00:2b:01:02:03"},
	{"bit(3)", "101"},
	{"varbit(8)", "", "1101"},
	{"point", "(1.5,2)"},
	{"int4range", "[1,5)", "empty"},
	{"tstzrange", "[2026-01-01 00:00+00,)"},
	{"tsvector", "a fat cat"},
	{"regclass", "items"},
	{"mood", "ok"},
	{"pair", `(1,"a b")`},
	{"positive", "5"},
	{"hstore", `a=>1, "b c"=>NULL`, ""},
	{"bool[]", "{t,f}"},
	{"int[]", "{}", "{1,NULL}", "{{1,2},{3,4}}", "[0:1]={5,6}"},
	{"float8[]", "{0.1,1e300}"},
	{"numeric(5,1)[]", "{1.25}"},
	{"text[]", `{a,"b,c","\\",""}`},
	{"bytea[]", `{"\\x00ff"}`},
	{"uuid[]", "{" + uuid + "}"},
	{"json[]", `{"9007199254740993"}`},
	{"timestamptz[]", `{"2026-06-01 12:00+00"}`},
	{"mood[]", "{sad}"},
}

var zones = []string{"UTC", "Etc/UTC", "America/New_York", "Asia/Kolkata", "Europe/Amsterdam", "Australia/Lord_Howe", "GMT", "<+03>-03"}

type (
	weekday int
	label   string
	huge    uint64
	numbers []int32
	// valuer returns its value, or fails if that is an error.
	valuer struct{ value any }
	// twoFaced has another value with binary_parameters.
	twoFaced struct{}
)

func (weekday) String() string { return "Monday" }

func (v valuer) Value() (driver.Value, error) {
	if err, ok := v.value.(error); ok {
		return nil, err
	}
	return v.value, nil
}

func (twoFaced) Value() (driver.Value, error) { return "1", nil }
func (twoFaced) BinaryValue() ([]byte, error) { return []byte{0, 0, 0, 2}, nil }

var pairs = hstore.Hstore{Map: map[string]sql.NullString{`a"b`: {String: `c\d`, Valid: true}}}

// goValues are arguments of all kinds.
var goValues = []any{
	nil, true, 0, 5, int8(-8), int16(300), int32(math.MinInt32), int64(math.MaxInt64), uint(7), uint8(1), uint32(math.MaxUint32),
	uint64(3), uint64(math.MaxInt64), uint64(math.MaxUint64), huge(math.MaxUint64), uint(math.MaxUint), new(uint64(math.MaxUint64)),
	1.9, 2.0, float32(0.1), 1e300, math.NaN(), math.Inf(1), math.Inf(-1), weekday(1), time.Second, label("ok"),
	"", "1", "t", "sad", "a\x00b", "\xff", `\x41`, uuid, "{1,2}", `{"a": 1}`, "2026-06-01 12:00:00+02",
	[]byte(nil),
	[]byte{},
	[]byte("ok"), []byte(uuid),
	[]byte{0, 0, 0, 1},
	[]byte(`\x41`), json.RawMessage(`[1]`), json.RawMessage(nil),
	new([]byte("1")), net.IPv4(10, 0, 0, 1),
	[16]byte{1},
	[2]int{1, 2},
	struct{}{},
	map[string]int{"a": 1},
	1i,
	(*int)(nil), (*string)(nil), (*time.Time)(nil), (*[]int)(nil), (*uint64)(nil), (*valuer)(nil), (*sql.NullString)(nil), new(new(4)), new("ok"),
	time.Time{},
	time.Date(2026, 6, 1, 23, 30, 0, 999999999, time.FixedZone("", -7*3600)), time.Date(-43, 3, 15, 1, 2, 3, 0, time.FixedZone("", 3723)),
	sql.NullString{},
	sql.NullInt64{Int64: 4, Valid: true},
	sql.NullTime{Time: time.Unix(1e9, 0).UTC(), Valid: true},
	sql.Null[int]{V: 3, Valid: true},
	sql.Named("name", 6),
	valuer{},
	valuer{"{{1},{2}}"},
	valuer{[]byte(uuid)},
	valuer{int64(1)},
	valuer{1},
	valuer{errors.New("no value")},
	twoFaced{},
	[]int{1, 2},
	[]int(nil),
	[]string{"a,b", `"`, "NULL"},
	[]string{},
	numbers{3},
	&[]int64{4},
	[]any{1, nil},
	[][]byte{{0, 255}},
	[][]int{{1}, {2, 3}},
	pq.Array([][]int{{1, 2}, {3, 4}}), pq.Array([]string{"9007199254740993"}), pq.Array([]bool{true}), pq.Array([]float64{0.1}), pq.StringArray(nil),
	pq.Array([]time.Time{time.Unix(1e9, 5000).UTC()}), pq.Array([]sql.NullString{{}}), pairs,
	hstore.Hstore{},
}

// scanners read a value into each kind of destination.
var scanners = []func(string, ...any) step{
	scan[any], scan[string], scan[[]byte], scan[sql.RawBytes], scan[json.RawMessage], scan[bool], scan[int], scan[int16], scan[uint64],
	scan[float32], scan[float64], scan[time.Time], scan[label], scan[sql.NullString], scan[sql.NullInt64], scan[sql.NullTime],
	scan[pq.StringArray], scan[pq.Int64Array], scan[pq.Float64Array], scan[pq.BoolArray], scan[pq.ByteaArray], scan[[]string],
}

func (r chooser) text() string {
	var b strings.Builder
	for range r.IntN(8) {
		b.WriteString(pick(r, "a", "1", " ", `\`, `"`, "'", "\t", "\n", "\r", ",", "{", "é", "😀", `\N`, `\.`))
	}
	return b.String()
}

func (r chooser) bytes() []byte {
	b := make([]byte, r.IntN(20))
	for i := range b {
		b[i] = byte(r.Uint32())
	}
	return b
}

func (r chooser) time() time.Time {
	zone, err := time.LoadLocation(pick(r, zones[:len(zones)-1]...))
	if err != nil {
		panic(err)
	}
	return time.Unix(r.Int64N(1<<pick(r, 31, 34, 37))-1<<pick(r, 0, 33, 36), r.Int64N(1e9)).In(zone)
}

// argument returns a random value, and a type that usually accepts it.
func (r chooser) argument() (any, string) {
	switch r.IntN(7) {
	case 0:
		return int64(r.Uint64()) >> r.IntN(64), pick(r, "int2", "int4", "int8", "numeric", "float8", "text", "interval", "jsonb")
	case 1:
		return r.NormFloat64() * math.Pow(10, float64(r.IntN(40)-20)), pick(r, "float4", "float8", "numeric", "text")
	case 2:
		return r.text(), pick(r, "text", "varchar(5)", "char(4)", "bytea", "blob", "name")
	case 3:
		return r.bytes(), pick(r, "bytea", "blob", "text")
	case 4:
		return pq.Array([]string{r.text(), r.text()}), pick(r, "text[]", "text")
	default:
		return r.time(), pick(r, "timestamptz", "timestamp", "date", "time", "timetz", "text")
	}
}

// valueStep sends or reads one random value.
func (r chooser) valueStep() step {
	row := pick(r, literals...)
	switch r.IntN(4) {
	case 0:
		return pick(r, scanners...)(fmt.Sprintf("SELECT %s::%s", pq.QuoteLiteral(pick(r, row[1:]...)), row[0]))
	case 1:
		return pick(r, query, prepared)("SELECT $1::"+row[0], pick(r, goValues...))
	default:
		value, typ := r.argument()
		return pick(r, query, query, prepared, exec)("SELECT $1::"+typ, value)
	}
}

// everyValue reads each literal, and sends each Go value for the most common types.
func everyValue() (steps []step) {
	for _, row := range literals {
		steps = append(steps, query("SELECT NULL::"+row[0]))
		for _, literal := range row[1:] {
			steps = append(steps, query(fmt.Sprintf("SELECT %s::%s", pq.QuoteLiteral(literal), row[0])), query("SELECT $1::"+row[0], literal))
		}
	}
	for _, value := range goValues {
		for _, typ := range []string{"text", "int", "bytea"} {
			steps = append(steps, query("SELECT $1::"+typ, value))
		}
	}
	return steps
}

// knownDifferences are results in which the name helios behaves like pgx, and not like lib/pq.
var knownDifferences = map[string]step{
	"zone of a timestamp":         scan[time.Time]("SELECT '2026-06-01 12:00'::timestamp"),
	"zone of a timestamptz":       scan[time.Time]("SELECT '2026-06-01 12:00+00'::timestamptz"),
	"type of an error":            exec("INSERT INTO items (id) VALUES (1), (1)"),
	"text of a UUID as bytes":     scan[string]("SELECT $1::uuid", []byte(uuid)),
	"fraction for an integer":     scan[int]("SELECT $1::int", 1.9),
	"integer with String":         scan[string]("SELECT $1::text", weekday(1)),
	"float4":                      scan[float64]("SELECT 0.1::float4"),
	"numeric into any":            scan[any]("SELECT 1.5"),
	"enum into any":               scan[any]("SELECT 'ok'::mood"),
	"number for a text":           scan[string]("SELECT ($1 || ' days')::interval", 5),
	"number for a bool":           scan[bool]("SELECT $1::bool", 1),
	"number for an interval":      scan[string]("SELECT $1::interval", 5),
	"bytes for an enum":           scan[string]("SELECT $1::mood", []byte("ok")),
	"hstore as a destination":     scanHstore,
	"time of day into time.Time":  scan[time.Time]("SELECT '12:00'::time"),
	"bad SQL is found by Prepare": prepared("SELEC"),
}

// guardedHstore turns the panic of hstore.Hstore for a string into an error.
type guardedHstore struct{ hstore.Hstore }

func (g *guardedHstore) Scan(src any) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	return g.Hstore.Scan(src)
}

var scanHstore = scan[guardedHstore]("SELECT 'a=>1, b=>NULL'::hstore")

func TestPQValuesAreThoseOfLibPQ(t *testing.T) {
	tier.CI(t)
	c, r := newComparison(t), newChooser(t)
	for i, params := range [][]string{{"timezone=America/New_York"}, {"binary_parameters=yes"}, {"bytea_output=escape", "extra_float_digits=0"}} {
		t.Run(params[0], func(t *testing.T) {
			p := c.pair(t, "helios-pq", params...)
			awaitReplica(t, p.got.db)
			if i < 2 {
				p.eachSame(t, append(everyValue(), scanHstore, query("SELECT $1::hstore", pairs))...)
			}
			var steps []step
			for n := range rounds(400) {
				if n%50 == 49 { // reads are then on the primary, until the zone is reset
					steps = append(steps, exec(pick(r, "RESET timezone", "SET timezone = '"+pick(r, zones...)+"'")))
				}
				steps = append(steps, r.valueStep())
			}
			if i == 2 { // lib/pq returns nil for an empty bytea in this format, but only in a statement without arguments
				steps = slices.DeleteFunc(steps, func(s step) bool { return strings.Contains(s.name, "''::b") })
			}
			p.eachSame(t, steps...)
		})
	}
}

func TestPQComparisonFindsTheDifferencesOfTheNameHelios(t *testing.T) {
	tier.CI(t)
	c, ctx := newComparison(t), pgtest.Context(t)
	alike, p, r := c.pair(t, "helios-pq", "timezone=Asia/Tokyo"), c.pair(t, "helios", "timezone=Asia/Tokyo"), newChooser(t)
	for name, s := range knownDifferences {
		t.Run(name, func(t *testing.T) {
			alike.same(t, s)
			if p.differences(ctx, 1, s) == nil {
				t.Errorf("%s: no difference with the name helios", s.name)
			}
		})
	}
	if p.differences(ctx, 1, query("SELECT $1::hstore", pairs)) == nil {
		t.Error("hstore as an argument: no difference with the name helios")
	}
	if p.differences(ctx, 1, beginTx, copyRows(copyIn("items", "id"), []any{1})) == nil {
		t.Error("pq.CopyIn: no difference with the name helios")
	}
	var steps []step
	for range 100 {
		steps = append(steps, r.valueStep())
	}
	if found := p.differences(ctx, 10, steps...); len(found) < 10 {
		t.Errorf("100 random steps have %d differences with the name helios, want at least 10", len(found))
	}
	for _, key := range []string{"binary_parameters=yes", "sslinline=true"} {
		if db, err := sql.Open("helios", c.DSN(key)); err == nil {
			db.Close()
			t.Errorf("the name helios accepts %s", key)
		}
	}
}

// pq.EnableInfinityTs cannot be undone, so this test runs in a process of its own.
func TestPQAppliesEnableInfinityTs(t *testing.T) {
	tier.CI(t)
	if os.Getenv("HELIOS_TEST_INFINITY") == "" {
		child := osexec.CommandContext(pgtest.Context(t), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "HELIOS_TEST_INFINITY=1")
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	first, last := time.Date(1500, 1, 2, 3, 4, 5, 6000, time.UTC), time.Date(2500, 1, 1, 0, 0, 0, 0, time.UTC)
	pq.EnableInfinityTs(first, last)
	p := newComparison(t).pair(t, "helios-pq")
	for _, at := range []time.Time{{}, first, first.Add(1), last.Add(-time.Microsecond), last, last.AddDate(1, 0, 0)} {
		p.same(t, query("SELECT $1::timestamptz, $1::timestamptz::text, $2::date, $3::timestamp", at, at, at))
	}
	if got := harness.Value[time.Time](t, pgtest.Context(t), p.got.db, "SELECT 'infinity'::date"); !got.Equal(last) {
		t.Errorf("infinity = %v, want %v", got, last)
	}
}
