package companion_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The primary's machine or container is shut down. It hands over its role, and no write is lost.
// While the cluster is paused, a primary keeps its role, and also its commit gate with relaxed fencing.
func TestANodeIsShutDownInOrder(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--fencing=relaxed"}})
	k := startLedgerWriters(t, c, writerCount)
	first := primaryOf(t, c)
	haltNode(t, first)
	awaitBulletin(t, c, "another node is the primary", companions.NewPrimary(first.Name))
	k.await(20)
	// Kubernetes sets these modes when it mounts the volume again.
	pgtest.OK(t, os.Chmod(first.Dir, 0o770|os.ModeSetgid))
	pgtest.OK(t, os.Chmod(filepath.Join(first.State, "pgpass"), 0o660))
	pgtest.OK(t, first.Start())
	awaitBulletin(t, c, "the old primary is a replica", companions.Healthy(3))
	k.audit(0)

	second := primaryOf(t, c)
	_, err := operator(t, c.Nodes...).Pause(pgtest.Context(t))
	pgtest.OK(t, err)
	haltNode(t, second)
	if gate, err := os.ReadFile(filepath.Join(second.Dir, "pgsql_tmp.pgctl.conf")); err != nil || !strings.Contains(string(gate), "synchronous_standby_names = '"+pgctl.GateName+"'") {
		t.Errorf("settings of the halted primary = %q, %v; want the commit gate", gate, err)
	}
	history, err := operator(t, first).History(pgtest.Context(t), 1)
	pgtest.OK(t, err)
	if last := history.Transitions[0]; !last.Planned || last.From != first.Name {
		t.Errorf("last change of the primary = %+v, want the switchover from %s", last, first.Name)
	}
}

// haltNode shuts a node down, and checks that PostgreSQL has ended in order.
func haltNode(t *testing.T, n *companions.Node) {
	t.Helper()
	pgtest.OK(t, n.Halt())
	if _, err := os.Stat(filepath.Join(n.Dir, "postmaster.pid")); !os.IsNotExist(err) {
		t.Fatalf("postmaster.pid of %s after its shutdown: %v, want none", n.Name, err)
	}
}

// A fast shutdown waits until a logical consumer has confirmed all WAL. This one confirms nothing.
func TestAShutdownIsCleanBesideASlowLogicalConsumer(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 1})
	n := c.Nodes[0]
	execOn(t, n, "ALTER SYSTEM SET wal_level = logical")
	pgtest.OK(t, n.StopPostgres(pgtest.Context(t), pgctl.Fast))
	harness.Await(t, "the restart", func() bool { return valueOn(t, n, "SHOW wal_level") == "logical" })
	awaitBulletin(t, c, "the node is back", companions.Healthy(1))
	execOn(t, n, "CREATE UNLOGGED TABLE scratch AS SELECT generate_series(1, 500)", "SELECT pg_create_logical_replication_slot('feed', 'test_decoding')")
	consumer, err := pgconn.Connect(pgtest.Context(t), "postgres://postgres@"+n.Postgres+"/postgres?sslmode=disable&replication=database")
	pgtest.OK(t, err)
	defer consumer.Conn().Close()
	consumer.Frontend().Send(&pgproto3.Query{String: "START_REPLICATION SLOT feed LOGICAL 0/0"})
	pgtest.OK(t, consumer.Frontend().Flush())
	harness.Await(t, "the consumer to stream", func() bool {
		return queryOn[bool](t, n, "SELECT active FROM pg_replication_slots WHERE slot_name = 'feed'")
	})
	haltNode(t, n)
	pgtest.OK(t, n.Start())
	awaitBulletin(t, c, "the node is back", companions.Healthy(1))
	if rows := queryOn[int](t, n, "SELECT count(*) FROM scratch"); rows != 500 {
		t.Errorf("the unlogged table has %d rows, want 500", rows)
	}
}
