package driver_test

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver to compare with

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// The files column_types_test.go and types_*_test.go compare helios with pgx's own database/sql
// driver. Both execute the same statements on one server, in all exec modes. The driver.Value,
// the error and the answers of ColumnTypes must be equal:
//
//	column_types  every type that pgx knows and the server has; fails when pgx knows a new one
//	samples       edge values of these types, NULL, and arrays with NULL, of two dimensions, empty
//	destinations  what database/sql, pgtype, zeronull and pgtype.Map.SQLScanner can scan into
//	arguments     200 Go values for 24 types each, whether they fit or not
//	stored        the values that fit, written and read back
//	calls         named arguments, options, wrong counts, RETURNING, affected rows
//	custom        types and codecs that the program registers, before and after a reset
//	random        numbers, texts, bytes, times, JSON, arrays and ranges
//	settings      timezone, datestyle, bytea_output, client_encoding and others in the DSN
//	differences   the differences that docs/reference/values.md lists, and no others

// execModes are all query execution modes of pgx.
var execModes = []pgx.QueryExecMode{
	pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec,
	pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol,
}

// drivers are two handles on one server: one through helios and one through pgx's own driver.
type drivers struct{ ours, theirs *sql.DB }

// openBoth opens the cluster's primary with both drivers. Each parameter is a key=value pair of the
// DSN.
func openBoth(t testing.TB, c *pgtest.Cluster, params ...string) drivers {
	t.Helper()
	theirs, err := sql.Open("pgx", c.Primary().DSN(params...))
	pgtest.OK(t, err)
	t.Cleanup(func() { theirs.Close() })
	return drivers{open(t, c, params...), theirs}
}

// expression is an SQL expression and the first major version of PostgreSQL that supports it.
type expression struct {
	sql   string
	since int
}

// known() returns the expressions that the server supports.
func known(t testing.TB, ctx context.Context, db harness.Executor, all []expression) (texts []string) {
	t.Helper()
	version := harness.Value[int](t, ctx, db, "SELECT current_setting('server_version_num')::int / 10000")
	for _, e := range all {
		if e.since <= version {
			texts = append(texts, e.sql)
		}
	}
	return texts
}

// answer is everything that a program can see of a query's result.
type answer struct {
	columns []string // description of each column
	rows    [][]any  // values that the driver gave to database/sql
	problem string
}

// ask executes a query with one driver.
func ask(ctx context.Context, db querier, query string, args ...any) (a answer) {
	rows, err := db.QueryContext(ctx, query, args...)
	if err != nil {
		return answer{problem: problem(err)}
	}
	defer rows.Close()
	types, err := rows.ColumnTypes()
	if err != nil {
		return answer{problem: problem(err)}
	}
	for _, c := range types {
		a.columns = append(a.columns, about(c))
	}
	for rows.Next() {
		row, into := make([]keptValue, len(types)), make([]any, len(types))
		values := make([]any, len(types))
		for i := range row {
			into[i] = &row[i]
		}
		if err := rows.Scan(into...); err != nil {
			return answer{problem: problem(err)}
		}
		for i := range row {
			values[i] = row[i].value
		}
		a.rows = append(a.rows, values)
	}
	a.problem = problem(rows.Err())
	if err := rows.Close(); err != nil && a.problem == "" {
		a.problem = problem(err)
	}
	return a
}

// querier is a *sql.DB, *sql.Conn or *sql.Tx.
type querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// about() describes a column's type.
func about(c *sql.ColumnType) string {
	length, isLong := c.Length()
	nullable, isKnown := c.Nullable()
	precision, scale, isExact := c.DecimalSize()
	return fmt.Sprintf("%s %s %v length %d %t nullable %t %t decimal %d %d %t",
		c.Name(), c.DatabaseTypeName(), c.ScanType(), length, isLong, nullable, isKnown, precision, scale, isExact)
}

// keptValue keeps the value that the driver gives to database/sql, unconverted.
type keptValue struct{ value any }

// Scan implements sql.Scanner.
func (k *keptValue) Scan(src any) error {
	if b, ok := src.([]byte); ok {
		src = bytes.Clone(b)
	}
	k.value = src
	return nil
}

// driverPrefix matches what a driver adds in front of another package's error. The drivers add
// different texts. In the simple protocol, pgx does not name the argument that it cannot encode.
var driverPrefix = regexp.MustCompile(`^(helios: )?(column \d+ \(.*?\): |convert field \d+ failed: |failed to encode args\[\d+\]: )?`)

// address matches a pointer in an error text.
var address = regexp.MustCompile(`0x[0-9a-f]{8,}`)

// wrongElement matches pgx's error for a slice with elements of the wrong type, if the connection has encoded a similar
// slice before. Otherwise pgx finds no plan.
var wrongElement = regexp.MustCompile(`(\(OID \d+\): )unable to encode [^:]*$`)

// problem returns an error's text without the prefix of the driver, and "" for nil.
func problem(err error) string {
	if err == nil {
		return ""
	}
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pgErr.Code + " " + pgErr.Message
	}
	text := wrongElement.ReplaceAllString(driverPrefix.ReplaceAllString(err.Error(), ""), "${1}cannot find encode plan")
	return address.ReplaceAllString(text, "somewhere")
}

// same() reports whether two values look equal to a program. Here NaN equals itself, and equal
// times in different locations differ.
func same(a, b any) bool {
	return reflect.DeepEqual(a, b) || fmt.Sprintf("%T %#[1]v", a) == fmt.Sprintf("%T %#[1]v", b)
}

// compare executes SELECT with all texts as columns on both drivers. If one of them fails, it
// searches for the columns that cause the error.
func (d drivers) compare(t testing.TB, ctx context.Context, texts []string, args ...any) (seen []string) {
	t.Helper()
	query := "SELECT " + strings.Join(texts, ", ")
	got, want := ask(ctx, d.ours, query, args...), ask(ctx, d.theirs, query, args...)
	if (got.problem != "" || want.problem != "") && len(texts) > 1 {
		half := len(texts) / 2
		return slices.Concat(d.compare(t, ctx, texts[:half], args...), d.compare(t, ctx, texts[half:], args...))
	}
	got.mustEqual(t, want, texts)
	return want.columns
}

// mustEqual fails the test for each difference between a and want. The parameter texts has the
// selected expression of each column.
func (a answer) mustEqual(t testing.TB, want answer, texts []string) {
	t.Helper()
	if a.problem != want.problem {
		t.Errorf("%.300s: error %q, stdlib has %q", texts, a.problem, want.problem)
		return
	}
	if len(a.rows) != len(want.rows) || len(a.columns) != len(want.columns) {
		t.Errorf("%.300s: %d rows of %d columns, stdlib has %d of %d", texts, len(a.rows), len(a.columns), len(want.rows), len(want.columns))
		return
	}
	for i, text := range texts[:len(want.columns)] {
		if a.columns[i] != want.columns[i] {
			t.Errorf("%s is\n%s, stdlib has\n%s", text, a.columns[i], want.columns[i])
		}
		for n := range want.rows {
			if got, want := a.rows[n][i], want.rows[n][i]; !same(got, want) {
				t.Errorf("%s in row %d: got %T %#[3]v, stdlib has %T %#[4]v", text, n, got, want)
			}
		}
	}
}
