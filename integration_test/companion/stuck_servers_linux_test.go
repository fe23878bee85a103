package companion_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/internal/wait"
	"github.com/heliosdb/helios/server/api"
)

// awaitNewServer waits until the node admits sessions in another postmaster than old.
func awaitNewServer(t *testing.T, n *companions.Node, old int) {
	t.Helper()
	harness.Await(t, n.Name+" to run a new server", func() bool {
		lock, _ := os.ReadFile(filepath.Join(n.Dir, "postmaster.pid")) // it is missing between two servers
		return len(lock) > 0 && !strings.HasPrefix(string(lock), fmt.Sprintln(old)) && valueOn(t, n, "SELECT 'up'") == "up"
	})
}

// wantUnloggedRow fails the test unless the node is a primary that has the row of the table cache.
func wantUnloggedRow(t *testing.T, c *companions.Cluster, n *companions.Node) {
	t.Helper()
	awaitHealthRoute(t, n, "/primary", 200, "")
	awaitBulletin(t, c, "all nodes are healthy", companions.Healthy(len(c.Nodes)))
	if got := queryOn[int](t, n, "SELECT count(*) FROM cache"); got != 1 {
		t.Errorf("the unlogged table has %d rows, want 1: the shutdown was not clean", got)
	}
}

const createCache = "CREATE UNLOGGED TABLE cache AS SELECT 1"

// openSession returns a connection that has executed a statement, and stays open until the end of the test.
func openSession(t *testing.T, n *companions.Node, sql string) *pgx.Conn {
	t.Helper()
	conn := connectTo(t, n)
	t.Cleanup(func() { conn.Close(context.Background()) })
	harness.PgxExec(t, pgtest.Context(t), conn, sql)
	return conn
}

// A session that ends drops its temporary table. That commit waits for the gate, which cannot connect any more.
func TestAShutdownThatWaitsForTheGateIsFinishedCleanly(t *testing.T) {
	tier.CI(t)
	c := startCompanions(t, companions.Options{Nodes: 1})
	n := primaryOf(t, c)
	execOn(t, n, createCache)
	openSession(t, n, "CREATE TEMP TABLE scratch ()")
	old := postmasterOf(t, n)
	pgtest.OK(t, n.StopCompanion())
	harness.Await(t, "the gate to be gone", func() bool { return queryOn[int](t, n, "SELECT count(*) FROM pg_stat_replication") == 0 })
	pgtest.OK(t, syscall.Kill(old, syscall.SIGINT))
	pgtest.OK(t, n.Start())
	awaitNewServer(t, n, old)
	wantUnloggedRow(t, c, n)
	if got := valueOn(t, n, "SHOW synchronous_standby_names"); got == "" {
		t.Error("the new server has no commit gate")
	}
}

// The primary is replaced while its shutdown hangs, and must still come back. In a smart shutdown, a client's commit waits too.
func TestAPrimaryThatHangsInItsShutdownAcknowledgesNothingAndComesBack(t *testing.T) {
	tier.Nightly(t)
	c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{semisyncFlag}})
	n := primaryOf(t, c)
	execOn(t, n, "CREATE TABLE t (n int)")
	conn, old := openSession(t, n, "CREATE TEMP TABLE scratch (); BEGIN; INSERT INTO t VALUES (1); COMMIT"), postmasterOf(t, n)
	harness.PgxExec(t, pgtest.Context(t), conn, "BEGIN; INSERT INTO t VALUES (2)")
	onEach(t, c.Nodes, (*companions.Node).StopCompanion)
	harness.Await(t, "the gate to be gone", func() bool {
		return queryOn[int](t, n, "SELECT count(*) FROM pg_stat_replication WHERE client_addr IS NULL") == 0
	})
	pgtest.OK(t, syscall.Kill(old, syscall.SIGTERM))
	harness.Await(t, "the shutdown to begin", func() bool { return strings.Contains(valueOn(t, n, "SELECT 'up'"), "shutting down") })
	onEach(t, c.Nodes, (*companions.Node).Start)
	if _, err := conn.Exec(pgtest.Context(t), "COMMIT"); err == nil {
		t.Error("a commit that no replica has was acknowledged")
	}
	awaitNewServer(t, n, old)
	awaitBulletin(t, c, "all nodes are healthy", companions.Healthy(3))
	if got := queryOn[int](t, primaryOf(t, c), "SELECT count(*) FROM t WHERE n = 1"); got != 1 {
		t.Errorf("the primary has the acknowledged row %d times, want once", got)
	}
}

func TestAShutdownThatCannotBeCleanIsAbortedOnlyWithoutUnloggedTables(t *testing.T) {
	tier.Nightly(t)
	for _, unlogged := range []bool{false, true} {
		t.Run(fmt.Sprint("unlogged=", unlogged), func(t *testing.T) {
			c := startCompanions(t, companions.Options{Nodes: 1})
			n := primaryOf(t, c)
			if unlogged {
				execOn(t, n, createCache)
			}
			old, checkpointer := postmasterOf(t, n), queryOn[int](t, n, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
			pgtest.OK(t, syscall.Kill(checkpointer, syscall.SIGSTOP))
			pgtest.OK(t, syscall.Kill(old, syscall.SIGINT))
			if unlogged {
				awaitFinding(t, c, "shutdown_hangs", n, "unlogged tables")
				pgtest.OK(t, syscall.Kill(checkpointer, syscall.SIGCONT))
			}
			awaitNewServer(t, n, old)
			if unlogged {
				wantUnloggedRow(t, c, n)
			}
		})
	}
}

// Kubernetes does this to a volume when kubelet restarts.
func TestPermissionsThatChangeUnderACompanionAreRestored(t *testing.T) {
	tier.CI(t)
	c := startCompanions(t, companions.Options{Nodes: 1})
	n := primaryOf(t, c)
	old := postmasterOf(t, n)
	pgtest.OK(t, n.FreezeCompanion())                                                 // the crash comes before its next look
	_ = exec.CommandContext(t.Context(), "chmod", "-R", "g+rw", n.Dir, n.State).Run() // it fails for a file that is removed meanwhile
	if info, err := os.Stat(n.Dir); err != nil || info.Mode().Perm() != 0o760 {
		t.Fatalf("after chmod, the data directory is %v, %v", info, err)
	}
	pgtest.OK(t, n.KillPostgres())
	pgtest.OK(t, n.ThawCompanion())
	awaitNewServer(t, n, old)
	if info, err := os.Stat(filepath.Join(n.State, "pgpass")); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the password file is %v, %v; want the mode 0600, or libpq ignores it", info, err)
	}
}

// removeSharedMemory removes the files of one server in /dev/shm, as RemoveIPC of systemd does.
func removeSharedMemory(t *testing.T, n *companions.Node) {
	t.Helper()
	if queryOn[int](t, n, "SELECT current_setting('server_version_num')::int") < 150000 {
		t.Skip("before PostgreSQL 15, a new session opens no file in /dev/shm")
	}
	conn := openSession(t, n, "SELECT count(*) FROM pg_stat_all_tables") // it maps all segments with statistics
	mapped := must.ReadFile(t, fmt.Sprintf("/proc/%d/maps", conn.PgConn().PID()))
	for _, path := range regexp.MustCompile(`/dev/shm/PostgreSQL\.\d+`).FindAll(mapped, -1) {
		pgtest.OK(t, os.Remove(string(path)))
	}
	if got := valueOn(t, n, "SELECT 'up'"); !strings.Contains(got, "shared memory segment") {
		t.Fatalf("a new session gets %q, want an error about shared memory", got)
	}
}

func TestAServerThatHasLostItsSharedMemoryIsRestarted(t *testing.T) {
	tier.CI(t)
	t.Run("replica", func(t *testing.T) {
		c := startCompanions(t, companions.Options{Nodes: 2, Witness: true})
		n := c.Nodes[1]
		old := postmasterOf(t, n)
		removeSharedMemory(t, n)
		awaitNewServer(t, n, old)
		awaitBulletin(t, c, "all nodes are healthy", companions.Healthy(3))
	})
	t.Run("only primary while its companion is stopped", func(t *testing.T) {
		tier.Nightly(t)
		c := startCompanions(t, companions.Options{Nodes: 1})
		n := primaryOf(t, c)
		execOn(t, n, createCache)
		old := postmasterOf(t, n)
		pgtest.OK(t, n.KillCompanion())
		removeSharedMemory(t, n)
		pgtest.OK(t, n.Start())
		awaitNewServer(t, n, old)
		wantUnloggedRow(t, c, n)
	})
}

// A restart does not bring a missing library, so the companion leaves the replica alone. An operator may restart it, also
// if it has never admitted its companion.
func TestAReplicaThatRefusesSessionsIsRestartedByForce(t *testing.T) {
	tier.Nightly(t)
	c := &restartCluster{t: t, Cluster: startCompanions(t, companions.Options{Nodes: 2, Witness: true})}
	c.op = operator(t, c.Nodes...)
	n := c.Nodes[1]
	conf := filepath.Join(n.Dir, "postgresql.auto.conf")
	sound := must.ReadFile(t, conf)
	execOn(t, n, "ALTER SYSTEM SET session_preload_libraries = absent", "SELECT pg_reload_conf()")
	for _, adopted := range []bool{false, true} {
		old := postmasterOf(t, n)
		if adopted {
			execOn(t, n, "ALTER SYSTEM SET session_preload_libraries = absent", "SELECT pg_reload_conf()")
			pgtest.OK(t, n.KillCompanion())
			pgtest.OK(t, n.Start())
		}
		awaitFinding(t, c.Cluster, "refuses_sessions", n, "absent")
		pgtest.OK(t, os.WriteFile(conf, sound, 0o600)) // for the next start
		if !adopted {
			wait.For(t.Context(), 15*time.Second) // longer than the companion waits before a restart
			if now := postmasterOf(t, n); now != old {
				t.Fatalf("the postmaster is process %d, want still %d", now, old)
			}
		}
		c.await(c.begin(api.Restart{Node: n.Name, Force: true}))
		awaitNewServer(t, n, old)
	}
}

// The crash recovery advances in small steps, for longer than promote_budget.
func TestACrashRecoveryThatAdvancesIsWaitedFor(t *testing.T) {
	tier.Nightly(t)
	t.Run("alone", func(t *testing.T) { recoverSlowly(t, false) })
	t.Run("beside a replica that lacks its commits", func(t *testing.T) { recoverSlowly(t, true) })
}

// recoverSlowly may start the replica too. The leader then gives the promotion up, but finds no other primary.
func recoverSlowly(t *testing.T, withReplica bool) {
	const budget = 6 * time.Second
	c := crashWithWAL(t, 200<<20, "--promote_budget="+budget.String())
	n, began := c.Nodes[0], time.Now()
	old := postmasterOf(t, n)
	pgtest.OK(t, n.Start())
	startup := 0
	pgtest.OK(t, harness.Poll(pgtest.Context(t), time.Millisecond, func() error {
		lock, _ := os.ReadFile(filepath.Join(n.Dir, "postmaster.pid")) // it is replaced meanwhile
		var pid int
		if _, err := fmt.Sscan(string(lock), &pid); err == nil && pid != old {
			startup = startupOf(pid)
		}
		if startup == 0 {
			return os.ErrNotExist
		}
		return nil
	}))
	slowed := make(chan struct{})
	go func() {
		defer close(slowed)
		for end := time.Now().Add(3 * budget); time.Now().Before(end) && syscall.Kill(startup, syscall.SIGSTOP) == nil; {
			wait.For(t.Context(), 400*time.Millisecond)
			_ = syscall.Kill(startup, syscall.SIGCONT) // it ends with the recovery
			wait.For(t.Context(), time.Millisecond)
		}
	}()
	defer func() { <-slowed }()
	if withReplica {
		pgtest.OK(t, c.Nodes[1].Start())
	}
	if notes := awaitReturn(t, c, n, began); len(notes) == 0 {
		t.Error("status has not shown how far the recovery was")
	}
	history, err := operator(t, n).History(pgtest.Context(t), 0)
	pgtest.OK(t, err)
	for _, tr := range history.Transitions {
		if tr.Aborted != "" && !withReplica {
			t.Errorf("epoch %d was aborted: %s", tr.Epoch, tr.Aborted)
		}
	}
	execOn(t, n, "INSERT INTO last DEFAULT VALUES")
}
