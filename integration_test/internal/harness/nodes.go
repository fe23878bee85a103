package harness

import (
	"context"
	"testing"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/wal"
)

// ValueOf is like Value, but asks a node without the driver.
func ValueOf[T any](t testing.TB, ctx context.Context, n *pgtest.Node, query string, args ...any) T {
	t.Helper()
	v, err := pgtest.Value[T](ctx, n, query, args...)
	pgtest.OK(t, err)
	return v
}

// CommitsWait returns when commits wait for the standbys in synchronous_standby_names. They wait
// only after the checkpointer has read the setting (SyncRepUpdateSyncStandbysDefined). The setting
// itself and pg_stat_replication do not show that.
func CommitsWait(t testing.TB, n *pgtest.Node) {
	t.Helper()
	pgtest.OK(t, n.Exec(pgtest.Context(t), "CHECKPOINT"))
}

// WrittenOn returns the primary's insert position.
func WrittenOn(ctx context.Context, t testing.TB, n *pgtest.Node) wal.LSN {
	t.Helper()
	at, err := n.LSN(ctx)
	pgtest.OK(t, err)
	return at
}

// OwnServer returns the server of a node whose files are on this machine.
func OwnServer(t testing.TB, n *pgtest.Node) *pgtest.LocalServer {
	t.Helper()
	server, ok := n.Server().(*pgtest.LocalServer)
	if !ok {
		t.Skip("the files of servers in containers cannot be read")
	}
	return server
}
