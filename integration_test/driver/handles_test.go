package driver_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/pool"
)

// open opens the cluster, and closes the handle at the end of the test. Each parameter is a
// key=value pair of the DSN.
func open(t testing.TB, c *pgtest.Cluster, params ...string) *sql.DB {
	t.Helper()
	return harness.OpenDSN(t, c.DSN(params...))
}

// openAs is like open, but for a user that the cluster's CreateUser has created.
func openAs(t testing.TB, c *pgtest.Cluster, user string, params ...string) *sql.DB {
	t.Helper()
	return harness.OpenDSN(t, c.DSNAs(user, params...))
}

// beginTx begins a transaction, which the caller ends.
func beginTx(t testing.TB, ctx context.Context, db *sql.DB, opts *sql.TxOptions) *sql.Tx {
	t.Helper()
	tx, err := db.BeginTx(ctx, opts)
	pgtest.OK(t, err)
	return tx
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
			harness.ListNodes(t, c)
		}
	}()
	harness.Await(t, fmt.Sprintf("%s as primary with %d replicas", primary.Name, replicas), func() bool {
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
