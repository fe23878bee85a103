package pq_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/lib/pq"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// A client is a program with one connection of database/sql.
type client struct {
	db    *sql.DB
	tx    *sql.Tx // nil outside a transaction
	other *sql.DB // of another program on the same database
}

// A handle is a *sql.DB or a *sql.Tx.
type handle interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	PrepareContext(ctx context.Context, query string) (*sql.Stmt, error)
}

func (c *client) on() handle {
	if c.tx != nil {
		return c.tx
	}
	return c.db
}

// A step is one action of a program. run returns all that the program can see of its result.
type step struct {
	name string
	run  func(ctx context.Context, c *client) string
}

func named(verb, text string, args []any) string {
	return fmt.Sprintf("%s %s %.300s", verb, text, fmt.Sprintf("%#v", args))
}

func exec(text string, args ...any) step {
	return step{named("Exec", text, args), func(ctx context.Context, c *client) string {
		return showResult(c.on().ExecContext(ctx, text, args...))
	}}
}

func query(text string, args ...any) step {
	return step{named("Query", text, args), func(ctx context.Context, c *client) string {
		return showRows(c.on().QueryContext(ctx, text, args...))
	}}
}

// scan reads one value into a T.
func scan[T any](text string, args ...any) step {
	return step{named(fmt.Sprintf("Scan(%T)", new(T)), text, args), func(ctx context.Context, c *client) string {
		rows, err := c.on().QueryContext(ctx, text, args...)
		if err != nil {
			return showError(err)
		}
		defer rows.Close()
		var v T
		if !rows.Next() {
			return showError(cmp.Or(rows.Err(), sql.ErrNoRows))
		}
		if err := rows.Scan(&v); err != nil {
			return showError(err)
		}
		return showValue(v)
	}}
}

// queryRow reads one value with QueryRow.
func queryRow(text string, args ...any) step {
	return step{named("QueryRow", text, args), func(ctx context.Context, c *client) string {
		var v any
		if err := c.on().QueryRowContext(ctx, text, args...).Scan(&v); err != nil {
			return showError(err)
		}
		return showValue(v)
	}}
}

// prepared prepares text, and queries it twice.
func prepared(text string, args ...any) step {
	return step{named("Prepare", text, args), func(ctx context.Context, c *client) string {
		stmt, err := c.on().PrepareContext(ctx, text)
		if err != nil {
			return "Prepare: " + showError(err)
		}
		return showRows(stmt.QueryContext(ctx, args...)) + showRows(stmt.QueryContext(ctx, args...)) + showError(stmt.Close())
	}}
}

// copyRows sends rows with COPY. Like many programs, it looks only at the errors of its last two calls. It reports the
// first of them, because the call that notices an error depends on timing.
func copyRows(text string, rows ...[]any) step {
	return step{named("Copy", text, []any{len(rows), rows[:min(3, len(rows))]}), func(ctx context.Context, c *client) string {
		stmt, err := c.on().PrepareContext(ctx, text)
		if err != nil {
			return "Prepare: " + showError(err)
		}
		for _, row := range rows {
			stmt.ExecContext(ctx, row...)
		}
		result, err := stmt.ExecContext(ctx)
		return showResult(result, cmp.Or(err, stmt.Close()))
	}}
}

func begin(options sql.TxOptions) step {
	return step{fmt.Sprintf("Begin %+v", options), func(ctx context.Context, c *client) string {
		var err error
		c.tx, err = c.db.BeginTx(ctx, &options)
		return showError(err)
	}}
}

func endTx(name string, end func(*sql.Tx) error) step {
	return step{name, func(_ context.Context, c *client) string {
		tx := c.tx
		c.tx = nil
		if tx == nil {
			return "no transaction"
		}
		return showError(end(tx))
	}}
}

var (
	beginTx       = begin(sql.TxOptions{})
	beginReadOnly = begin(sql.TxOptions{ReadOnly: true})
	commit        = endTx("Commit", (*sql.Tx).Commit)
	rollback      = endTx("Rollback", (*sql.Tx).Rollback)
	ping          = step{"Ping", func(ctx context.Context, c *client) string { return showError(c.db.PingContext(ctx)) }}
)

// showError leaves out the texts of errors that do not come from the server.
func showError(err error) string {
	if refused, ok := err.(*pq.Error); ok { //nolint:errorlint // programs use a type assertion
		e := *refused
		if e.Code == "25P02" { // its place in the server depends on whether the statement was prepared
			e.File, e.Line, e.Routine = "", "", ""
		}
		fields, _, _ := strings.Cut(fmt.Sprintf("%#v", e), ", query:")
		return fmt.Sprintf("%s %q %s", e.Error(), e.ErrorWithDetail(), strings.TrimPrefix(fields, "pq.Error"))
	}
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok {
		return "error of pgx " + refused.Code
	}
	switch {
	case err == nil:
		return "ok"
	case slices.Contains([]error{pq.ErrInFailedTransaction, pq.ErrNotSupported, sql.ErrNoRows, sql.ErrTxDone}, err): // programs compare them with ==
		return err.Error()
	default:
		return "error of the client"
	}
}

func showResult(result sql.Result, err error) string {
	if err != nil {
		return showError(err)
	}
	n, err := result.RowsAffected()
	_, noID := result.LastInsertId()
	return fmt.Sprintf("%d rows, %s, ID: %s", n, showError(err), showError(noID))
}

func showValue(v any) string {
	switch v := v.(type) {
	case time.Time:
		return fmt.Sprintf("time.Time %s in %q (UTC: %t, Local: %t)", v, v.Location(), v.Location() == time.UTC, v.Location() == time.Local)
	case []byte:
		return fmt.Sprintf("[]byte %q (nil: %t)", v, v == nil)
	default:
		return fmt.Sprintf("%T %#[1]v", v)
	}
}

// showRows reads all result sets.
func showRows(rows *sql.Rows, err error) string {
	if err != nil {
		return "Query: " + showError(err)
	}
	defer rows.Close()
	var b strings.Builder
	for more := true; more; more = rows.NextResultSet() {
		columns, err := rows.ColumnTypes()
		fmt.Fprint(&b, "columns ", showError(err))
		for _, c := range columns {
			fmt.Fprint(&b, " (", c.Name(), " ", c.DatabaseTypeName(), " ", c.ScanType(), " ",
				fmt.Sprint(c.Length()), " ", fmt.Sprint(c.DecimalSize()), " ", fmt.Sprint(c.Nullable()), ")")
		}
		for rows.Next() {
			values := make([]any, len(columns))
			for i := range values {
				values[i] = &values[i]
			}
			fmt.Fprint(&b, "; row ", showError(rows.Scan(values...)))
			for _, v := range values {
				fmt.Fprint(&b, ", ", showValue(v))
			}
		}
		b.WriteString("; ")
	}
	return b.String() + "end " + showError(rows.Err()) + "; "
}

const schema = `
	CREATE EXTENSION hstore;
	CREATE TYPE mood AS ENUM ('sad', 'ok');
	CREATE TYPE pair AS (a int, b text);
	CREATE DOMAIN positive AS int CHECK (VALUE > 0);
	CREATE DOMAIN blob AS bytea;
	CREATE TABLE items (id int PRIMARY KEY, name text NOT NULL DEFAULT '', n positive);
	CREATE TABLE parts (item int REFERENCES items DEFERRABLE INITIALLY DEFERRED);
	CREATE TABLE numbered (id serial, name text);
	CREATE TABLE loaded (i bigint, f float8, b bool, t text, y bytea, at timestamptz, a int[]);
	CREATE TABLE noisy (t text);
	CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE NOTICE ''%'', NEW.t; RETURN NEW; END';
	CREATE TRIGGER shout BEFORE INSERT ON noisy FOR EACH ROW EXECUTE FUNCTION shout();
	CREATE FUNCTION tenant(t text) RETURNS text LANGUAGE sql AS 'SELECT set_config(''app.tenant'', t, false)';
	CREATE FUNCTION take_lock() RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN pg_try_advisory_lock(7); END';
	CREATE FUNCTION stage() RETURNS void LANGUAGE plpgsql AS 'BEGIN CREATE TEMP TABLE staged (); END';
	CREATE FUNCTION move_in() RETURNS void LANGUAGE plpgsql AS 'BEGIN SET app.tenant = ''m''; END';
	CREATE PROCEDURE enter() LANGUAGE plpgsql AS 'BEGIN SET app.tenant = ''p''; END'`

// A comparison has a primary and a replica, with one database for lib/pq and one for the other driver.
type comparison struct{ *pgtest.Cluster }

func newComparison(t *testing.T) comparison {
	t.Helper()
	t.Parallel()
	ctx := pgtest.Context(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Database: "compared", Settings: map[string]string{"max_connections": "150"}})
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE DATABASE reference"))
	for _, database := range []string{"reference", "compared"} {
		harness.Exec(t, ctx, openAs(t, "postgres", inDatabase(c.Primary().DSN(), database)), schema)
	}
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	return comparison{c}
}

func inDatabase(dsn, database string) string {
	return strings.Replace(dsn, "/compared?", "/"+database+"?", 1)
}

// A pair is a client of lib/pq, and one of the driver that is compared with it.
type pair struct{ want, got client }

func (c comparison) pair(t *testing.T, driverName string, params ...string) *pair {
	t.Helper()
	return c.pairOn(t, c.Nodes, driverName, params...)
}

// pairOn is like pair, but the compared driver knows only some nodes.
func (c comparison) pairOn(t *testing.T, nodes []*pgtest.Node, driverName string, params ...string) *pair {
	t.Helper()
	p := &pair{
		want: client{db: openAs(t, "postgres", inDatabase(c.Primary().DSN(params...), "reference"))},
		got:  client{db: openAs(t, driverName, c.DSNOf(nodes, params...))},
	}
	p.want.other, p.got.other = openAs(t, "postgres", inDatabase(c.Primary().DSN(), "reference")), openAs(t, "postgres", c.Primary().DSN())
	p.want.db.SetMaxOpenConns(1)
	p.got.db.SetMaxOpenConns(1)
	return p
}

// differences executes the steps with both clients, and describes at most limit results that differ.
func (p *pair) differences(ctx context.Context, limit int, steps ...step) (found []string) {
	for i, s := range steps {
		want, got := s.run(ctx, &p.want), s.run(ctx, &p.got)
		if got == want {
			continue
		}
		var b strings.Builder
		for _, before := range steps[max(0, i-8/limit):i] {
			fmt.Fprintf(&b, "\n  after %s", before.name)
		}
		found = append(found, fmt.Sprintf("step %d: %s%s\n   got %.1200s\n  want %.1200s", i, s.name, b.String(), got, want))
		if len(found) == limit {
			break
		}
	}
	rollback.run(ctx, &p.want)
	rollback.run(ctx, &p.got)
	return found
}

// reconnect closes the connections of database/sql, with their state on the server.
func (p *pair) reconnect() {
	for _, db := range []*sql.DB{p.want.db, p.got.db} {
		db.SetMaxIdleConns(0)
		db.SetMaxIdleConns(1)
	}
}

// same fails the test if a result differs. Each step may depend on those before it.
func (p *pair) same(t *testing.T, steps ...step) {
	t.Helper()
	for _, d := range p.differences(pgtest.Context(t), 1, steps...) {
		t.Error(d)
	}
}

// eachSame is like same, for independent steps.
func (p *pair) eachSame(t *testing.T, steps ...step) {
	t.Helper()
	for _, d := range p.differences(pgtest.Context(t), 20, steps...) {
		t.Error(d)
	}
}
