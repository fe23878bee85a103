package driver_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The driver sends writes in its own transaction block. Their arguments are stored as with pgx's
// own driver.
func TestArgumentsAreStoredAsByStdlib(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Shared: true})
	ctx := pgtest.Context(t)
	d := openBoth(t, c)
	harness.Exec(t, ctx, d.ours, specialTypes)
	byType := map[string][]argument{}
	for _, a := range arguments() {
		for typ := range strings.FieldsSeq(a.types) {
			byType[typ] = append(byType[typ], a)
		}
	}
	for typ, all := range byType {
		s := stored{d.keep(t, ctx, "ours", d.ours, typ), d.keep(t, ctx, "theirs", d.theirs, typ)}
		for _, a := range all {
			s.same(t, ctx, typ, a)
		}
		s.mustHoldTheSame(t, ctx, typ)
	}
}

// stored are two tables with values of one type, one filled by each driver.
type stored struct{ ours, theirs keeper }

// keeper writes values into a table with one driver.
type keeper struct {
	db       *sql.DB
	insert   string
	prepared *sql.Stmt
	table    string
}

// keep creates a table for values of a type, and prepares the statement that fills it.
func (d drivers) keep(t *testing.T, ctx context.Context, owner string, db *sql.DB, typ string) keeper {
	t.Helper()
	k := keeper{db: db, table: fmt.Sprintf("%q", owner+" "+strings.ReplaceAll(typ, `"`, ""))}
	harness.Exec(t, ctx, db, "CREATE TABLE "+k.table+" (id int GENERATED ALWAYS AS IDENTITY, v "+typ+")")
	k.insert = "INSERT INTO " + k.table + " (v) VALUES ($1)"
	var err error
	k.prepared, err = db.PrepareContext(ctx, k.insert)
	pgtest.OK(t, err)
	t.Cleanup(func() { k.prepared.Close() })
	return k
}

// write stores an argument directly and with a prepared statement, and returns the result of each.
func (k keeper) write(ctx context.Context, a argument) (problems []string) {
	result := func(r sql.Result, err error) {
		if err != nil {
			problems = append(problems, strings.ReplaceAll(problem(err), k.table, "the table"))
			return
		}
		affected, err := r.RowsAffected()
		problems = append(problems, fmt.Sprint(affected, " ", problem(err)))
	}
	result(k.db.ExecContext(ctx, k.insert, a.value))
	result(k.prepared.ExecContext(ctx, a.value))
	return problems
}

// same() writes an argument with both drivers and compares the results.
func (s stored) same(t *testing.T, ctx context.Context, typ string, a argument) {
	t.Helper()
	if got, want := s.ours.write(ctx, a), s.theirs.write(ctx, a); !same(got, want) {
		t.Errorf("%s as %s: %q, stdlib has %q", a.name, typ, got, want)
	}
}

// mustHoldTheSame fails the test if the two tables differ.
func (s stored) mustHoldTheSame(t *testing.T, ctx context.Context, typ string) {
	t.Helper()
	all := "SELECT coalesce(array_agg(v::text ORDER BY id)::text, 'nothing') FROM "
	got, want := harness.Value[string](t, ctx, s.ours.db, all+s.ours.table), harness.Value[string](t, ctx, s.theirs.db, all+s.theirs.table)
	if got != want {
		t.Errorf("%s: helios stored\n%s, stdlib stored\n%s", typ, got, want)
	}
}
