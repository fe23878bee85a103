package agent

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A standby is started while the primary has a transaction with more than 64 subtransactions. The
// standby accepts no connections, and must still follow when the primary is replaced.
func TestAStandbyThatAcceptsNoConnectionsFollowsTheNewPrimary(t *testing.T) {
	tier.Nightly(t)
	m, n1, n2, n3 := foundThree(t)
	n1.exec("CREATE TABLE t (a int)")
	open := n1.conn()
	for _, sql := range []string{"BEGIN", `DO $$ BEGIN FOR i IN 1..100 LOOP BEGIN
		INSERT INTO t VALUES (i); EXCEPTION WHEN division_by_zero THEN NULL; END; END LOOP; END $$`} {
		_, err := open.Exec(pgtest.Context(t), sql)
		pgtest.OK(t, err)
	}
	n1.exec("CHECKPOINT") // records that the transaction has too many subtransactions
	at := n1.lsn("pg_current_wal_flush_lsn()")
	await(t, "n3 has the checkpoint", func() bool { return n3.lsn("pg_last_wal_replay_lsn()") >= at })
	n3.exec("CHECKPOINT")
	pgtest.OK(t, n3.pg.Stop(pgtest.Context(t), pgctl.Fast))
	await(t, "n3 has been started again", func() bool { return n3.pg.Running() && n3.pg.Status() == "starting" })

	m.fail(n1, n2)
	n2.exec("INSERT INTO t VALUES (0)")
	await(t, "n3 follows n2", func() bool { return n3.count("t") == 1 })
}

// A standby whose configuration has an error loads no new settings. It still follows another
// primary, and can be promoted.
func TestAStandbyWithAWrongLineInItsConfigurationIsPromoted(t *testing.T) {
	tier.CI(t)
	m, n1, n2, n3 := foundThree(t)
	n1.exec("CREATE TABLE t (a int)")
	m.awaitSame(n1)
	file := filepath.Join(n2.cfg.DataDir, "postgresql.conf")
	text, err := os.ReadFile(file)
	pgtest.OK(t, err)
	pgtest.OK(t, pgctl.WriteFile(file, "work_memory = 4MB\n"+string(text)))
	m.fail(n1, n3, n2)
	n3.exec("INSERT INTO t VALUES (0)")
	await(t, "n2 follows n3", func() bool { return n2.count("t") == 1 })
	m.fail(n3, n2)
	n2.exec("INSERT INTO t VALUES (0)")
	if got := n2.count("t"); got != 2 {
		t.Errorf("%d rows, want 2", got)
	}
	await(t, "n2 reports the line", func() bool { return strings.Contains(m.report("n2").Reason, "work_memory") })
}

// The primary hangs while a standby is copied from it. The copy is ended, and the standby is
// copied from the next primary.
func TestACopyOfAFrozenPrimaryIsGivenUp(t *testing.T) {
	tier.Nightly(t)
	m, n1, n2, n3 := foundThree(t)
	n1.exec("CREATE TABLE t AS SELECT generate_series(1, 1000000)") // so that the copy takes a while
	conn := n1.conn()
	pgtest.OK(t, n3.Reinit(t.Context()))
	var copying int
	await(t, "n3 is being copied", func() bool {
		return conn.QueryRow(pgtest.Context(t), "SELECT pid FROM pg_stat_progress_basebackup WHERE backup_streamed > 0").Scan(&copying) == nil
	})
	pgtest.OK(t, syscall.Kill(copying, syscall.SIGSTOP))
	n1.halt()
	m.failover(n2, async)
	n2.exec("INSERT INTO t VALUES (0)")
	await(t, "n3 follows n2", func() bool { return n3.count("t") == 1000001 })
}

// fail kills the primary for good and promotes another node.
func (m *cluster) fail(old, to *testNode, others ...*testNode) {
	m.t.Helper()
	old.halt()
	pgtest.OK(m.t, old.pgAfterHalt().Kill())
	m.failover(to, failover.SyncSet{}, others...)
}

// pgAfterHalt adopts the server of a node whose agent has ended.
func (n *testNode) pgAfterHalt() *pgctl.Instance {
	n.t.Helper()
	pg, err := newServer(n.cfg)
	pgtest.OK(n.t, err)
	_, err = pg.Adopt(context.Background())
	pgtest.OK(n.t, err)
	return pg
}
