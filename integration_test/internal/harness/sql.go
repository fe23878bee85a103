package harness

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// OpenDSN opens a handle, and closes it at the end of the test.
func OpenDSN(t testing.TB, dsn string) *sql.DB {
	t.Helper()
	db, err := sql.Open("helios", dsn)
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, db.Close()) })
	return db
}

// ClusterOf returns the Cluster behind db.
func ClusterOf(t testing.TB, db *sql.DB) *helios.Cluster {
	t.Helper()
	c, err := helios.ClusterOf(db)
	pgtest.OK(t, err)
	return c
}

// ListNodes logs the driver's status of every node.
func ListNodes(t testing.TB, c *helios.Cluster) {
	t.Helper()
	for _, n := range c.Status().Nodes {
		t.Logf("%s: %s %s %s, timeline %d, reads %d, writes %d, failures %d, %+v",
			n.Name, n.State, n.Role, n.Reason, n.Timeline, n.Reads, n.Writes, n.Failures, n.Conns)
	}
}

// Executor is a *sql.DB, *sql.Conn or *sql.Tx.
type Executor interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// Exec executes a statement that must succeed.
func Exec(t testing.TB, ctx context.Context, db Executor, query string, args ...any) {
	t.Helper()
	if _, err := db.ExecContext(ctx, query, args...); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
}

// Value returns the single value of a query that must succeed.
func Value[T any](t testing.TB, ctx context.Context, db Executor, query string, args ...any) (v T) {
	t.Helper()
	if err := db.QueryRowContext(ctx, query, args...).Scan(&v); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return v
}

// A PgxRunner is a pool, a connection or a transaction of pgx or heliospgx.
type PgxRunner interface {
	Exec(ctx context.Context, sql string, arguments ...any) (pgconn.CommandTag, error)
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// PgxExec executes a statement that must succeed.
func PgxExec(t testing.TB, ctx context.Context, on PgxRunner, sql string, args ...any) {
	t.Helper()
	if _, err := on.Exec(ctx, sql, args...); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
}

// PgxValue is like Value, for the interface of pgx.
func PgxValue[T any](t testing.TB, ctx context.Context, on PgxRunner, query string, args ...any) (v T) {
	t.Helper()
	if err := on.QueryRow(ctx, query, args...).Scan(&v); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return v
}

// SQLState returns the SQLSTATE of an error, or "" if it has none.
func SQLState(err error) string {
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refused.Code
	}
	return ""
}
