package companion_test

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/topology"
)

// plannedWork is a cluster whose primary has what no replica has: a logical slot, and an unlogged table with rows.
type plannedWork struct {
	upgradeOperator

	primary *companions.Node
}

// step runs a part of the test that begins and ends with a healthy cluster, in which the primary has the rows.
func (w plannedWork) step(name string, do func(w plannedWork)) {
	w.t.Run(name, func(t *testing.T) {
		w.countedCluster = &countedCluster{t: t, Cluster: w.Cluster}
		awaitBulletin(t, w.Cluster, "all nodes serve", companions.Healthy(len(w.Nodes)))
		w.primary = primaryOf(t, w.Cluster)
		execOn(w.t, w.primary, "TRUNCATE scratch", "INSERT INTO scratch SELECT generate_series(1, 500)")
		do(w)
		w.primary = primaryOf(t, w.Cluster)
		execOn(w.t, w.primary, "INSERT INTO counted VALUES (1)")
		if rows := queryOn[int](t, w.primary, "SELECT count(*) FROM scratch"); rows != 500 {
			t.Errorf("the unlogged table has %d rows, want 500", rows)
		}
	})
}

// freeze stops a process of the primary until thaw is called.
func (w plannedWork) freeze(pid int) (thaw func()) {
	pgtest.OK(w.t, syscall.Kill(pid, syscall.SIGSTOP))
	thaw = func() { _ = syscall.Kill(pid, syscall.SIGCONT) } // it may have been killed
	w.t.Cleanup(thaw)
	return thaw
}

func (w plannedWork) freezeSession() {
	conn := connectTo(w.t, w.primary)
	w.t.Cleanup(func() { conn.PgConn().Conn().Close() })
	w.freeze(int(conn.PgConn().PID()))
}

// slowly runs a command, for which the shutdown of the primary takes longer than stop_budget.
func (w plannedWork) slowly(line string) {
	thaw := w.freeze(queryOn[int](w.t, w.primary, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer'"))
	epoch, wait := w.epoch(), w.start(line)
	awaitBulletin(w.t, w.Cluster, "the primary is fenced", func(b *topology.Bulletin) bool { return b.Epoch > epoch })
	defer time.AfterFunc(3*time.Second, thaw).Stop() // the fault lasts twice stop_budget
	if _, err := wait(); err != nil {
		w.t.Errorf("helios %s: %v", line, err)
	}
}

func TestPlannedWorkLosesNothing(t *testing.T) {
	tier.Nightly(t)
	older, newer := newerPostgres(t)
	program := heliosProgram(t)
	c := startCompanions(t, companions.Options{Nodes: 2, Flags: []string{"--pg_bin=" + older.Dir + ":" + newer.Dir, "--lease=4s", "--stop_budget=1500ms"}})
	w := plannedWork{upgradeOperator{&countedCluster{t: t, Cluster: c}, program}, primaryOf(t, c)}
	upgrade := fmt.Sprint("upgrade start ", newer.Major())
	execOn(w.t, w.primary, "CREATE TABLE counted (n int)", "CREATE UNLOGGED TABLE scratch (n int)")

	w.step("a slow restart is waited for", func(w plannedWork) {
		for _, n := range c.Nodes {
			execOn(w.t, n, "ALTER SYSTEM SET wal_level = logical")
		}
		w.slowly("restart --in-place --force " + w.primary.Name)
	})
	w.step("a session that does not end cancels a restart", func(w plannedWork) {
		w.freezeSession()
		w.expect("restart --in-place "+w.primary.Name, false, "was not restarted", "would empty the unlogged tables")
	})
	w.step("a limit that stops writes is refused", func(w plannedWork) {
		execOn(w.t, w.primary, "ALTER SYSTEM SET max_wal_senders = 0")
		defer execOn(w.t, w.primary, "ALTER SYSTEM RESET max_wal_senders")
		for _, line := range []string{"restart --pending --force --dry-run", "restart --pending --force"} {
			w.expect(line, false, "max_wal_senders would be 0")
		}
	})
	w.step("a switchover names what it loses", func(w plannedWork) {
		w.expect("switchover --dry-run", true, "lose the rows of the unlogged tables")
		w.expect("switchover "+w.primary.Name, false, "warning: a switchover loses the rows of the unlogged tables")
	})
	w.step("a logical slot is kept", func(w plannedWork) {
		execOn(w.t, w.primary, "SELECT pg_create_logical_replication_slot('feed', 'pgoutput')")
		for _, line := range []string{upgrade + " --dry-run", upgrade} {
			w.expect(line, false, "slots feed would be lost")
		}
		w.expect("restart --all --force", true, "in place")
		replica := standbyOf(w.t, c)
		awaitSlots(w.t, replica, "feed")
		harness.Await(w.t, "the end of the restart that copies the slot, because it refuses an upgrade", func() bool {
			overview, err := operator(w.t, w.primary).Cluster(w.t.Context())
			return err == nil && !overview.Restart.Running()
		})
		execOn(w.t, primaryOf(w.t, c), "SELECT pg_drop_replication_slot('feed')")
		awaitSlots(w.t, replica, "")
	})
	w.step("a session that does not end cancels an upgrade", func(w plannedWork) {
		w.freezeSession()
		w.expect(upgrade, false, "rolled back", "would empty the unlogged tables")
	})
	w.step("a slow stop for an upgrade is waited for", func(w plannedWork) {
		execOn(w.t, w.primary, "ALTER TABLE scratch SET (autovacuum_enabled = off)")
		w.slowly(upgrade)
		execOn(w.t, w.primary, "CREATE DATABASE shop TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'de' ENCODING 'UTF8' COLLATION_VERSION '1'")
		w.expect("doctor --timeout 1m --dsn helios://postgres@"+w.primary.Postgres+"/postgres", false, "tables without statistics in the database postgres: 1", "collations of the database shop")
	})
}
