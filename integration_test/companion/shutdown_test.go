package companion_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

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
	if gate, err := os.ReadFile(filepath.Join(second.Dir, "pgsql_tmp.pgctl.conf")); err != nil || !strings.Contains(string(gate), "synchronous_standby_names = 'helios'") {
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
