package integration_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/pool"
)

// open opens the cluster, and closes the handle at the end of the test. Each parameter is a
// key=value pair of the DSN.
func open(t testing.TB, c *pgtest.Cluster, params ...string) *sql.DB {
	t.Helper()
	return openDSN(t, c.DSN(params...))
}

// openAs is like open, but for a user that the cluster's CreateUser has created.
func openAs(t testing.TB, c *pgtest.Cluster, user string, params ...string) *sql.DB {
	t.Helper()
	return openDSN(t, c.DSNAs(user, params...))
}

func openDSN(t testing.TB, dsn string) *sql.DB {
	t.Helper()
	db, err := sql.Open("helios", dsn)
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, db.Close()) })
	return db
}

// clusterOf returns the Cluster behind db.
func clusterOf(t testing.TB, db *sql.DB) *helios.Cluster {
	t.Helper()
	c, err := helios.ClusterOf(db)
	pgtest.OK(t, err)
	return c
}

// exec executes a statement that must succeed.
func exec(t testing.TB, ctx context.Context, db executor, query string, args ...any) {
	t.Helper()
	if _, err := db.ExecContext(ctx, query, args...); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
}

// executor is a *sql.DB, *sql.Conn or *sql.Tx.
type executor interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// value returns the single value of a query that must succeed.
func value[T any](t testing.TB, ctx context.Context, db executor, query string, args ...any) (v T) {
	t.Helper()
	if err := db.QueryRowContext(ctx, query, args...).Scan(&v); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return v
}

// valueOf is like value, but asks a node without the driver.
func valueOf[T any](t testing.TB, ctx context.Context, n *pgtest.Node, query string, args ...any) T {
	t.Helper()
	v, err := pgtest.Value[T](ctx, n, query, args...)
	pgtest.OK(t, err)
	return v
}

// pgxValue is like value, for the interface of pgx.
func pgxValue[T any](t testing.TB, ctx context.Context, on pgxRunner, query string, args ...any) (v T) {
	t.Helper()
	if err := on.QueryRow(ctx, query, args...).Scan(&v); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return v
}

// beginTx begins a transaction, which the caller ends.
func beginTx(t testing.TB, ctx context.Context, db *sql.DB, opts *sql.TxOptions) *sql.Tx {
	t.Helper()
	tx, err := db.BeginTx(ctx, opts)
	pgtest.OK(t, err)
	return tx
}

// freePort returns a port that no other test gets until the end of this one.
func freePort(t testing.TB) int {
	t.Helper()
	port, err := pgtest.TakePort(t.Context())
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.GivePort(port) })
	return port
}

// startProxy starts a proxy before host:port, and closes it at the end of the test.
func startProxy(t testing.TB, addr string) *pgtest.Proxy {
	t.Helper()
	link, err := pgtest.StartProxy(addr)
	pgtest.OK(t, err)
	t.Cleanup(func() { pgtest.OK(t, link.Close()) })
	return link
}

// awaitLimit is longer than any successful wait, also on a busy machine.
const awaitLimit = 5 * time.Minute

// await returns when ok returns true, and fails the test after awaitLimit. The parameter what
// completes the sentence "still waiting for".
func await(t testing.TB, what string, ok func() bool) {
	t.Helper()
	deadline := time.NewTimer(awaitLimit)
	defer deadline.Stop()
	// Each check costs the servers work, so the pauses become longer.
	for pause := 2 * time.Millisecond; !ok(); pause = min(pause*5/4, 50*time.Millisecond) {
		select {
		case <-time.After(pause):
		case <-deadline.C:
			t.Fatalf("after %v still waiting for %s", awaitLimit, what)
		}
	}
}

// statusOf returns the driver's status of a node.
func statusOf(c *helios.Cluster, n *pgtest.Node) helios.NodeStatus {
	for _, s := range c.Status().Nodes {
		if s.Name == n.Addr() {
			return s
		}
	}
	return helios.NodeStatus{}
}

// awaitRoles returns when the driver knows the primary and this number of healthy replicas.
func awaitRoles(t testing.TB, c *helios.Cluster, primary *pgtest.Node, replicas int) {
	t.Helper()
	defer func() {
		if t.Failed() {
			listNodes(t, c)
		}
	}()
	await(t, fmt.Sprintf("%s as primary with %d replicas", primary.Name, replicas), func() bool {
		st := c.Status()
		healthy := 0
		for _, n := range st.Nodes {
			if n.Healthy && n.Role == "replica" {
				healthy++
			}
		}
		return st.Primary == primary.Addr() && healthy == replicas
	})
}

// listNodes logs the driver's status of every node.
func listNodes(t testing.TB, c *helios.Cluster) {
	t.Helper()
	for _, n := range c.Status().Nodes {
		t.Logf("%s: %s %s %s, timeline %d, reads %d, writes %d, failures %d, %+v",
			n.Name, n.State, n.Role, n.Reason, n.Timeline, n.Reads, n.Writes, n.Failures, n.Conns)
	}
}

// kind names an error by the sentinel that errors.Is finds, by its SQLSTATE, or by its text.
func kind(err error) string {
	sentinels := []error{
		helios.ErrWriteLost, helios.ErrOutcomeUnknown, helios.ErrNotCommitted, helios.ErrSessionLost,
		helios.ErrNoPrimary, helios.ErrNoReplica, helios.ErrSplitBrain, helios.ErrClosed,
		context.Canceled, context.DeadlineExceeded,
	}
	for _, s := range sentinels {
		if errors.Is(err, s) {
			return s.Error()
		}
	}
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok {
		return pgErr.Code
	}
	if lost, ok := errors.AsType[*pool.LostError](err); ok {
		return fmt.Sprintf("connection lost, sent %t", lost.Sent)
	}
	return err.Error()
}
