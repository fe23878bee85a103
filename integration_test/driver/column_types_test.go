package driver_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// firstUserOID is the first OID of user-defined objects (FirstNormalObjectId).
const firstUserOID = 16384

// lastUserOID is larger than the OIDs of all types that these tests create.
const lastUserOID = 20000

// formats returns the result formats that a program can request. With pgx, a format is the first
// argument of a query.
func formats() map[string][]any {
	binary := pgx.QueryResultFormatsByOID{}
	for oid := range uint32(lastUserOID) {
		binary[oid] = pgx.BinaryFormatCode
	}
	return map[string][]any{
		"default":            nil,
		"text":               {pgx.QueryResultFormatsByOID{}},
		"binary":             {binary},
		"text by position":   {pgx.QueryResultFormats{pgx.TextFormatCode}},
		"binary by position": {pgx.QueryResultFormats{pgx.BinaryFormatCode}},
	}
}

// Programs that switch from pgx's own driver read the same value for every type, also through a
// replica.
func TestValuesAreReadAsByStdlib(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Shared: true})
	ctx := pgtest.Context(t)
	d := openBoth(t, c)
	harness.Exec(t, ctx, d.ours, specialTypes)
	texts := known(t, ctx, d.ours, allExpressions())
	var seen []string
	for name, format := range formats() {
		for _, mode := range execModes {
			if name == "binary" && mode == pgx.QueryExecModeCacheDescribe {
				continue // slow, and helios treats this mode like DescribeExec, which is tested
			}
			t.Run(fmt.Sprintf("%s, %s", mode, name), func(t *testing.T) {
				columns := d.compare(t, ctx, texts, append([]any{mode}, format...)...)
				if name == "default" && len(columns) != len(texts) {
					t.Errorf("%d columns of %d could be read: check the samples for a mistake", len(columns), len(texts))
				}
				seen = append(seen, columns...)
			})
		}
	}
	mustHaveSeenAll(t, ctx, d, seen)
}

// A value that Scan has returned does not change while the next rows are read.
func TestRowsAreReadAsByStdlib(t *testing.T) {
	tier.Quick(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	d := openBoth(t, c)
	version := harness.Value[int](t, ctx, d.ours, "SELECT current_setting('server_version_num')::int / 10000")
	for _, s := range samples {
		if s.since > version {
			continue
		}
		rows := []string{"(" + s.null() + ")"}
		for _, v := range slices.Concat(s.values, s.values) {
			rows = append(rows, "("+s.cast(v)+")")
		}
		for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec} {
			query := "VALUES " + strings.Join(rows, ", ")
			got, want := ask(ctx, d.ours, query, mode), ask(ctx, d.theirs, query, mode)
			got.mustEqual(t, want, []string{s.name})
			if len(want.rows) != len(rows) {
				t.Errorf("%s: %d rows of %d: %s", s.name, len(want.rows), len(rows), want.problem)
			}
		}
	}
}

func allExpressions() []expression {
	all := slices.Clone(special)
	for _, s := range samples {
		all = append(all, s.expressions()...)
	}
	return all
}

// mustHaveSeenAll fails the test for each type that pgx and the server know but no tested column
// has.
func mustHaveSeenAll(t *testing.T, ctx context.Context, d drivers, seen []string) {
	names := map[string]bool{}
	for _, column := range seen {
		names[strings.Fields(column)[1]] = true
	}
	types := pgtype.NewMap()
	for oid := range uint32(firstUserOID) {
		known, ok := types.TypeForOID(oid)
		if !ok || oid == pgtype.UnknownOID { // PostgreSQL returns values of type unknown as text
			continue
		}
		if !names[strings.ToUpper(known.Name)] && harness.Value[bool](t, ctx, d.ours, "SELECT EXISTS (SELECT FROM pg_type WHERE oid = $1)", oid) {
			t.Errorf("pgx knows type %s, but no sample has it: add one", known.Name)
		}
	}
}
