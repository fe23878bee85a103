package companion_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/topology"
)

// A countedCluster is a cluster in semisync with a table whose rows were all acknowledged.
type countedCluster struct {
	*companions.Cluster
	t    *testing.T
	rows int
}

func startCounted(t *testing.T) *countedCluster {
	t.Helper()
	c := &countedCluster{t: t, Cluster: startCompanions(t, companions.Options{Nodes: 3, Flags: []string{"--replication_mode=semisync", "--k=1"}})}
	awaitBothReplicasCount(t, c.Cluster)
	execOn(c.t, primaryOf(t, c.Cluster), "CREATE TABLE counted (n int)")
	c.add(100)
	return c
}

// add commits rows, and waits until all running nodes have them.
func (c *countedCluster) add(rows int) {
	c.t.Helper()
	execOn(c.t, primaryOf(c.t, c.Cluster), fmt.Sprintf("INSERT INTO counted SELECT generate_series(1, %d)", rows))
	c.rows += rows
	for _, n := range c.Nodes {
		if n.Running() && n.Postgres != "" {
			harness.Await(c.t, fmt.Sprintf("%s to have %d rows", n.Name, c.rows), func() bool { return c.count(n) == c.rows })
		}
	}
}

// count returns the number of rows on a node; -1 if it does not answer.
func (c *countedCluster) count(n *companions.Node) int {
	rows := -1
	if conn, err := reach(pgtest.Context(c.t), n); err == nil {
		defer conn.Close(context.Background())
		if conn.QueryRow(pgtest.Context(c.t), "SELECT count(*) FROM counted").Scan(&rows) != nil {
			return -1
		}
	}
	return rows
}

// expectSuccessor waits for a primary in a later epoch, which must have all rows.
func (c *countedCluster) expectSuccessor(epoch uint64) *companions.Node {
	c.t.Helper()
	b := awaitBulletin(c.t, c.Cluster, "there is a new primary", func(b *topology.Bulletin) bool {
		return b.Epoch > epoch && companions.NewPrimary("")(b)
	})
	if got := c.count(c.Node(b.Primary)); got != c.rows {
		c.t.Fatalf("the new primary %s has %d rows, want %d", b.Primary, got, c.rows)
	}
	return c.Node(b.Primary)
}

func (c *countedCluster) epoch() uint64 {
	return awaitBulletin(c.t, c.Cluster, "there is a primary", companions.NewPrimary("")).Epoch
}

// expectHealed waits until all nodes stream and get further rows.
func (c *countedCluster) expectHealed() {
	c.t.Helper()
	awaitBulletin(c.t, c.Cluster, "the cluster has healed", companions.Healthy(len(c.Nodes)))
	c.add(1)
}

// awaitWarning waits for a warning of the leader that contains all words.
func (c *countedCluster) awaitWarning(words ...string) *topology.Bulletin {
	c.t.Helper()
	return awaitBulletin(c.t, c.Cluster, fmt.Sprintf("a warning has %q", words), func(b *topology.Bulletin) bool {
		return slices.ContainsFunc(b.Warnings, func(w string) bool { return harness.ContainsAll(w, words...) })
	})
}

// runProgram runs a program, which must succeed.
func runProgram(t *testing.T, program string, args ...string) {
	t.Helper()
	harness.OutputOf(t, exec.CommandContext(pgtest.Context(t), program, args...))
}

// snapshotDisk copies the data and the state of a node while it is off. The result puts the copy back.
func snapshotDisk(t *testing.T, n *companions.Node) (revert func()) {
	t.Helper()
	copies := t.TempDir()
	pgtest.OK(t, n.Kill())
	runProgram(t, "cp", "-a", n.Dir, filepath.Join(copies, "data"))
	runProgram(t, "cp", "-a", n.State, filepath.Join(copies, "state"))
	pgtest.OK(t, n.Start())
	return func() {
		for from, to := range map[string]string{"data": n.Dir, "state": n.State} {
			lose(t, n, to)
			runProgram(t, "cp", "-a", filepath.Join(copies, from), to)
		}
		pgtest.OK(t, os.RemoveAll(filepath.Join(n.Dir, "postmaster.pid")))
	}
}

// snapshotPrimary is snapshotDisk for the primary, which stays the primary while it is off.
func (c *countedCluster) snapshotPrimary() (n *companions.Node, revert func()) {
	c.t.Helper()
	c.pause(true)
	n = primaryOf(c.t, c.Cluster)
	revert = snapshotDisk(c.t, n)
	harness.Await(c.t, n.Name+" to be the primary again", func() bool { return c.count(n) == c.rows })
	awaitBulletin(c.t, c.Cluster, "the cluster has healed", companions.Healthy(len(c.Nodes)))
	c.add(1000)
	c.pause(false)
	return n, revert
}

func (c *countedCluster) pause(on bool) {
	c.t.Helper()
	harness.Await(c.t, "the order to be taken", func() bool {
		order := operator(c.t, c.Nodes...).Resume
		if on {
			order = operator(c.t, c.Nodes...).Pause
		}
		_, err := order(pgtest.Context(c.t))
		return err == nil
	})
}

// All machines were off, and the disk of the primary was put back to a snapshot.
func TestAPrimaryFromASnapshotIsNotElectedAgain(t *testing.T) {
	tier.Nightly(t)
	c := startCounted(t)
	old, revert := c.snapshotPrimary()
	epoch := c.epoch()
	onEach(t, c.Nodes, (*companions.Node).FreezeCompanion)
	onEach(t, c.Nodes, (*companions.Node).Kill)
	revert()
	onEach(t, c.Nodes, (*companions.Node).Start)
	if c.expectSuccessor(epoch) == old {
		t.Errorf("%s is the primary again", old.Name)
	}
	c.expectHealed()
}

// The cluster is paused while the primary is put back to a snapshot. Another program starts it there,
// and it writes more WAL than the standbys have, so positions do not show that it lacks theirs.
func TestAPrimaryThatHasContinuedFromASnapshotIsReplaced(t *testing.T) {
	tier.Nightly(t)
	c := startCounted(t)
	old, revert := c.snapshotPrimary()
	epoch := c.epoch()
	c.pause(true)
	pgtest.OK(t, old.Kill())
	revert()
	harness.RunAsServer(t, old.Dir, "CREATE TABLE other AS SELECT generate_series(1, 50000)\n", "postgres", "--single", "-D", old.Dir, "-c", "synchronous_commit=local", "postgres")
	pgtest.OK(t, old.Start())
	c.awaitWarning(old.Name, "lacks WAL", "paused")
	c.pause(false)
	c.expectSuccessor(epoch)
	c.expectHealed()
}

// A server that was restored from a backup has written its timeline to the cluster's archive. The
// standbys restore from this archive.
func TestATimelineOfARestoredBackupIsNotFollowed(t *testing.T) {
	tier.Nightly(t)
	c := startCounted(t)
	c.restoreBackupIntoArchive()
	c.add(1000)
	old, restarted := primaryOf(t, c.Cluster), standbyOf(t, c.Cluster)
	pgtest.OK(t, restarted.Kill())
	pgtest.OK(t, restarted.Start())
	c.expectHealed()
	awaitBothReplicasCount(t, c.Cluster)

	epoch := c.epoch()
	pgtest.OK(t, old.Kill())
	c.expectSuccessor(epoch)
	c.add(10)
	pgtest.OK(t, old.Start())
	c.expectHealed()
}

// A standby is on the timeline of a restored backup, because another program has started it. It has
// the highest timeline when the primary crashes.
func TestAStandbyOnAForeignTimelineIsNotElected(t *testing.T) {
	tier.Nightly(t)
	c := startCounted(t)
	old, astray := primaryOf(t, c.Cluster), standbyOf(t, c.Cluster)
	c.restoreBackupIntoArchive()
	c.add(1000)
	pgtest.OK(t, astray.Kill())
	locks, _ := filepath.Glob(astray.Dir + ".run/*.lock")
	for _, lock := range append(locks, filepath.Join(astray.Dir, "postmaster.pid")) {
		pgtest.OK(t, os.Remove(lock)) // the killed process may still be a zombie
	}
	start, err := pgctl.Command(pgtest.Context(t), astray.Dir, harness.PostgresPrograms(t).Program("pg_ctl"), "start", "-D", astray.Dir, "-l", filepath.Join(astray.Dir, "by-hand.log"))
	pgtest.OK(t, err)
	if err := start.Run(); err != nil {
		log, _ := os.ReadFile(filepath.Join(astray.Dir, "by-hand.log"))
		t.Fatalf("pg_ctl start: %v\n%s", err, log)
	}
	harness.Await(t, astray.Name+" to replay the foreign timeline", func() bool { return c.count(astray) == 0 })

	epoch := c.epoch()
	pgtest.OK(t, old.Kill())
	pgtest.OK(t, astray.Start())
	awaitBulletin(t, c.Cluster, "a failover has begun", func(b *topology.Bulletin) bool { return b.Epoch > epoch })
	pgtest.OK(t, old.Start()) // the election needs it if the sync set still has the other standby
	c.expectSuccessor(epoch)
	c.expectHealed()
}

// restoreBackupIntoArchive tests a backup as an operator would, but forgets to switch archiving off.
// The restored server deletes all rows. Afterwards all nodes have a restore_command for the archive.
func (c *countedCluster) restoreBackupIntoArchive() {
	t := c.t
	t.Helper()
	primary := primaryOf(t, c.Cluster)
	archive, restored := primary.Dir+".archive", primary.Dir+".restored"
	pgtest.OK(t, pgctl.MakeDir(archive))
	standby := standbyOf(t, c.Cluster)
	pgtest.OK(t, standby.Freeze())
	runProgram(t, "cp", "-a", standby.Dir, restored)
	pgtest.OK(t, standby.Thaw())
	for _, name := range []string{"postmaster.pid", "postmaster.opts", "pgctl.conf", "pgsql_tmp.pgctl.conf"} {
		pgtest.OK(t, os.Remove(filepath.Join(restored, name)))
	}
	ctx := pgtest.Context(t)
	server, err := pgctl.New(pgctl.Config{Binaries: harness.PostgresPrograms(t), Name: "apart", Dir: restored, Port: harness.FreePort(t), SocketDir: "/tmp"})
	pgtest.OK(t, err)
	pgtest.OK(t, server.Configure(map[string]string{"max_wal_senders": "32", "archive_mode": "on", "archive_command": "cp %p '" + archive + "'/%f"}))
	pgtest.OK(t, server.Start(ctx))
	defer func() { pgtest.OK(t, server.HardStop(ctx, 0)) }()
	pgtest.OK(t, server.Promote(ctx))
	conn, err := pgx.Connect(ctx, server.ConnString())
	pgtest.OK(t, err)
	defer conn.Close(ctx)
	harness.PgxExec(t, ctx, conn, "DELETE FROM counted")
	last := harness.PgxValue[string](t, ctx, conn, "SELECT pg_walfile_name(pg_switch_wal())")
	harness.Await(t, last+" to be archived", func() bool { return harness.FileExists(restored + "/pg_wal/archive_status/" + last + ".done") })
	for _, n := range c.Nodes {
		execOn(c.t, n, "ALTER SYSTEM SET restore_command = 'cp "+archive+"/%f %p 2>/dev/null'", "SELECT pg_reload_conf()")
	}
}

// The new primary crashes while it is still in the sync set, and stays away. The old primary returns.
func TestTheOthersTakeOverWhenANewPrimaryIsLostAtOnce(t *testing.T) {
	tier.Nightly(t)
	for name, gotWAL := range map[string]bool{"a standby has WAL of its timeline": true, "no standby has WAL of its timeline": false} {
		t.Run(name, func(t *testing.T) {
			c := startCounted(t)
			old := primaryOf(t, c.Cluster)
			lost := standbyOf(t, c.Cluster)
			third := thirdOf(c.Cluster, old, lost)
			maintain := func(on bool) {
				harness.Await(t, "the order to be taken", func() bool {
					_, err := operator(t, c.Nodes...).Maintenance(pgtest.Context(t), third.Name, on)
					return err == nil
				})
			}
			epoch := c.epoch()
			c.pause(true)
			if !gotWAL {
				pgtest.OK(t, c.pidOf(third, "SELECT pid FROM pg_stat_wal_receiver").Signal(syscall.SIGSTOP))
			}
			pgtest.OK(t, old.Kill())
			maintain(true) // the other standby is elected, and the sync set cannot change
			c.pause(false)
			c.expectSuccessor(epoch)
			if gotWAL {
				c.add(10)
			}
			epoch = c.epoch()
			pgtest.OK(t, lost.Kill())
			pgtest.OK(t, third.Kill())
			pgtest.OK(t, third.Start())
			pgtest.OK(t, old.Start())
			maintain(false)
			c.expectSuccessor(epoch)
			c.add(10)
			pgtest.OK(t, lost.Start())
			c.expectHealed()
		})
	}
}

// pidOf returns the process that a query names.
func (c *countedCluster) pidOf(n *companions.Node, sql string) *os.Process {
	c.t.Helper()
	p, err := os.FindProcess(queryOn[int](c.t, n, sql))
	pgtest.OK(c.t, err)
	return p
}

// Only the primary and one standby have the last commits, and both are away. An order to fail over
// without --force must not give them up.
func TestAFailoverWithoutForceLosesNothing(t *testing.T) {
	tier.Nightly(t)
	c := &countedCluster{t: t, Cluster: startWithTwoWitnesses(t, "--replication_mode=semisync", "--k=1")}
	awaitBothReplicasCount(t, c.Cluster)
	old, ahead := primaryOf(t, c.Cluster), standbyOf(t, c.Cluster)
	behind := thirdOf(c.Cluster, old, ahead)
	execOn(t, old, "CREATE TABLE counted (n int)")
	c.add(100)
	pgtest.OK(t, behind.Kill())
	c.add(100)
	epoch := c.epoch()
	pgtest.OK(t, ahead.Kill())
	pgtest.OK(t, old.Kill())
	pgtest.OK(t, behind.Start())
	harness.Await(t, behind.Name+" to start", func() bool { return c.count(behind) >= 0 })
	harness.Await(t, "the order to be refused", func() bool {
		_, err := operator(t, behind).Failover(pgtest.Context(t), api.Failover{To: behind.Name})
		if err == nil {
			t.Fatalf("%s was promoted with %d of %d rows", behind.Name, c.count(behind), c.rows)
		}
		return strings.Contains(err.Error(), "too few standbys")
	})
	c.awaitWarning("waiting for", ahead.Name, "helios failover --force")
	pgtest.OK(t, ahead.Start())
	c.expectSuccessor(epoch)
}

// Two nodes were put back to a snapshot while the third was off, and have gone on without its rows.
// The third has the only copy of them.
func TestAStandbyThatIsAheadIsClonedOnlyByForce(t *testing.T) {
	tier.Nightly(t)
	c := startCounted(t)
	primary, ahead := primaryOf(t, c.Cluster), standbyOf(t, c.Cluster)
	other := thirdOf(c.Cluster, primary, ahead)
	c.pause(true)
	allOff := func(meanwhile func(n *companions.Node)) {
		onEach(t, c.Nodes, (*companions.Node).Kill)
		for _, n := range []*companions.Node{primary, other} {
			meanwhile(n)
			pgtest.OK(t, n.Start())
		}
		harness.Await(t, "the primary to start", func() bool { return c.count(primary) == c.rows })
	}
	allOff(func(n *companions.Node) { runProgram(t, "cp", "-a", n.Dir, n.Dir+".snapshot") })
	pgtest.OK(t, ahead.Start())
	c.expectHealed()
	c.rows--
	allOff(func(n *companions.Node) {
		pgtest.OK(t, os.RemoveAll(n.Dir))
		pgtest.OK(t, os.Rename(n.Dir+".snapshot", n.Dir))
	})
	// While the leader has not seen the primary up, the end of the pause would begin a failover, which gives the rows up.
	awaitBulletin(t, c.Cluster, other.Name+" follows "+primary.Name, func(b *topology.Bulletin) bool {
		return reportedIn(b, primary).State == "up" && reportedIn(b, other).Streaming
	})
	c.pause(false)
	harness.Await(t, "a switchover", func() bool {
		_, err := operator(t, primary, other).Switchover(pgtest.Context(t), other.Name)
		return err == nil || strings.Contains(err.Error(), "is the primary already")
	})

	pgtest.OK(t, ahead.Start())
	awaitBulletin(t, c.Cluster, ahead.Name+" is ahead", func(b *topology.Bulletin) bool { return reportedIn(b, ahead).Ahead })
	harness.Await(t, "reinit to be refused", func() bool {
		_, err := operator(t, c.Nodes...).Reinit(pgtest.Context(t), ahead.Name)
		if err == nil {
			t.Fatalf("%s is cloned without force", ahead.Name)
		}
		return strings.Contains(err.Error(), "acknowledged commits")
	})
	harness.Await(t, "a forced reinit to be taken", func() bool {
		_, err := operator(t, c.Nodes...).ForceReinit(pgtest.Context(t), ahead.Name)
		return err == nil
	})
	c.expectHealed()
	if kept, _ := filepath.Glob(ahead.Dir + ".diverged-*"); len(kept) != 1 {
		t.Errorf("the old data is kept in %v, want one directory", kept)
	}
}
