package companion_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/topology"
	"github.com/heliosdb/helios/wal"
)

// An archivingCluster is a cluster that archives its WAL into a directory.
type archivingCluster struct {
	*companions.Cluster
	t    *testing.T
	dir  string // contains the archive and a base backup
	rows int
}

// refusingCommand is the archive_command of PostgreSQL's documentation. ARCHIVE is replaced by the
// directory.
const refusingCommand = "archive_command = 'test ! -f ARCHIVE/%f && cp %p ARCHIVE/%f'\n"

// startArchiving starts two nodes with the given lines in postgresql.conf, and makes a base backup.
func startArchiving(t *testing.T, conf string, flags ...string) *archivingCluster {
	t.Helper()
	c := &archivingCluster{Cluster: startCompanions(t, companions.Options{Nodes: 1, Flags: append(flags, "--lease=4s")}), t: t}
	c.dir = harness.TempDirOfServers(t)
	pgtest.OK(t, pgctl.MakeDir(c.archived("")))
	n1 := c.Nodes[0]
	appendConf(t, n1, "archive_mode = on\nwal_keep_size = 0\n"+strings.ReplaceAll(conf, "ARCHIVE", c.archived("")))
	pgtest.OK(t, n1.StopPostgres(pgtest.Context(t), pgctl.Fast))
	harness.Await(t, "the restart", func() bool { return valueOn(t, n1, "SHOW archive_mode") == "on" })
	c.add("n2", false)
	execOn(t, n1, "CREATE TABLE t (i int)")
	baseBackup(t, n1, filepath.Join(c.dir, "backup"), "-X", "none")
	return c
}

// baseBackup copies a node into dir with pg_basebackup.
func baseBackup(t testing.TB, n *companions.Node, dir string, flags ...string) {
	t.Helper()
	host, port, _ := strings.Cut(n.Postgres, ":")
	harness.RunAsServer(t, "/", "", "pg_basebackup", append(flags, "-h", host, "-p", port, "-U", pgctl.Superuser, "-D", dir, "-c", "fast", "-N")...)
}

func (c *archivingCluster) add(name string, witness bool) *companions.Node {
	c.t.Helper()
	n, err := c.Add(name, witness)
	pgtest.OK(c.t, err)
	c.awaitHealthy()
	return n
}

func (c *archivingCluster) awaitHealthy() {
	c.t.Helper()
	awaitBulletin(c.t, c.Cluster, "all nodes are healthy", companions.Healthy(len(c.Nodes)))
}

func (c *archivingCluster) archived(name string) string { return filepath.Join(c.dir, "wal", name) }

func inWAL(n *companions.Node, name string) string { return filepath.Join(n.Dir, "pg_wal", name) }

// breakArchive makes archiving fail, once the archive has all finished segments.
func (c *archivingCluster) breakArchive() {
	c.t.Helper()
	last := c.fillSegment(primaryOf(c.t, c.Cluster))
	awaitBulletin(c.t, c.Cluster, "all nodes know that "+last+" is archived", func(b *topology.Bulletin) bool {
		return !slices.ContainsFunc(b.Nodes, func(n topology.Reported) bool { return n.Role != "witness" && !isPast(n.Archive, last) })
	})
	pgtest.OK(c.t, os.Chmod(c.archived(""), 0o500))
}

// isPast reports whether the archive is complete up to the end of a segment.
func isPast(a *wal.Archive, segment string) bool {
	_, start, err := wal.SegmentSize(16 << 20).Parse(segment)
	return err == nil && a != nil && a.Complete.LSN > start
}

func (c *archivingCluster) repairArchive() { pgtest.OK(c.t, os.Chmod(c.archived(""), 0o755)) }

// fillSegment inserts rows, finishes the segment with them, and returns its name.
func (c *archivingCluster) fillSegment(primary *companions.Node) string {
	c.t.Helper()
	execOn(c.t, primary, "INSERT INTO t SELECT generate_series(1, 100)")
	c.rows += 100
	return valueOn(c.t, primary, "SELECT pg_walfile_name(pg_switch_wal() - 1)")
}

// awaitReplay waits until the standbys have all WAL of the primary.
func (c *archivingCluster) awaitReplay(primary *companions.Node, standbys ...*companions.Node) {
	c.t.Helper()
	execOn(c.t, primary, "SELECT pg_logical_emit_message(true, 'test', '')")
	end := valueOn(c.t, primary, "SELECT pg_current_wal_flush_lsn()::text")
	for _, n := range standbys {
		harness.Await(c.t, n.Name+" to replay", func() bool { return valueOn(c.t, n, "SELECT (pg_last_wal_replay_lsn() >= '"+end+"')::text") == "true" })
	}
}

// putIntoArchive archives a file behind the back of the companions. It stands for a primary that
// archives the file and fails before it can report that.
func (c *archivingCluster) putIntoArchive(n *companions.Node, name string) {
	c.t.Helper()
	content := must.ReadFile(c.t, inWAL(n, name))
	pgtest.OK(c.t, pgctl.WriteFile(c.archived(name), string(content)))
}

// awaitArchive waits until the primary's report about the archive fulfils a condition.
func (c *archivingCluster) awaitArchive(what string, ok func(*wal.Archive) bool) (state *wal.Archive) {
	c.t.Helper()
	awaitBulletin(c.t, c.Cluster, what, func(b *topology.Bulletin) bool {
		return slices.ContainsFunc(b.Nodes, func(n topology.Reported) bool {
			state = n.Archive
			return n.Name == b.Primary && state != nil && ok(state)
		})
	})
	return state
}

// awaitComplete finishes a segment, and waits until the primary reports the archive as complete.
func (c *archivingCluster) awaitComplete(primary *companions.Node) *wal.Archive {
	c.t.Helper()
	last := c.fillSegment(primary)
	harness.Await(c.t, last+" in the archive", func() bool { return harness.FileExists(c.archived(last)) })
	return c.awaitArchive("the archive is complete", func(a *wal.Archive) bool { return isPast(a, last) && a.Problem == "" })
}

// restoreAll restores the base backup to the end of the archive, and counts the rows.
func (c *archivingCluster) restoreAll() {
	c.t.Helper()
	ctx, dir := pgtest.Context(c.t), filepath.Join(c.dir, "backup")
	pgtest.OK(c.t, pgctl.WriteFile(filepath.Join(dir, "recovery.signal"), ""))
	restored, err := pgctl.New(pgctl.Config{Dir: dir, Port: harness.FreePort(c.t), Settings: map[string]string{
		"archive_mode": "off", "restore_command": "cp " + c.archived("%f") + " %p", "max_wal_senders": "32", "hot_standby": "off",
	}})
	pgtest.OK(c.t, err)
	defer restored.HardStop(context.Background(), 0)
	pgtest.OK(c.t, restored.Start(ctx))
	var rows int
	harness.Await(c.t, "the end of the recovery", func() bool {
		conn, err := restored.Connect(ctx)
		if err != nil {
			return false
		}
		defer conn.Close(ctx)
		pgtest.OK(c.t, conn.QueryRow(ctx, "SELECT count(*) FROM t").Scan(&rows))
		return true
	})
	if rows != c.rows {
		c.t.Errorf("the restored backup has %d rows, want %d", rows, c.rows)
	}
}

// While the archive is down, the primary changes twice, and the first one never returns. One
// standby runs restartpoints meanwhile, and the other is cloned. The archive refuses a file that it
// has already.
func TestTheArchiveIsCompleteAfterTwoFailovers(t *testing.T) {
	tier.Nightly(t)
	c := startArchiving(t, refusingCommand)
	n1, n2 := c.Nodes[0], c.Nodes[1]
	execOn(t, n2, "ALTER SYSTEM SET wal_keep_size = 0")
	execOn(t, n2, "SELECT pg_reload_conf()")
	old := c.fillSegment(n1)
	c.breakArchive()
	twice, unarchived := c.fillSegment(n1), c.fillSegment(n1)
	harness.Await(t, "n2 to remove "+old, func() bool {
		execOn(t, n1, "CHECKPOINT")
		c.awaitReplay(n1, n2)
		execOn(t, n2, "CHECKPOINT")
		return !harness.FileExists(inWAL(n2, old))
	})
	if !harness.FileExists(inWAL(n2, unarchived)) {
		t.Errorf("n2 has removed %s, which is not archived", unarchived)
	}
	n3 := c.add("n3", false)
	harness.Await(t, "n3 to fetch "+unarchived, func() bool { return harness.FileExists(inWAL(n3, unarchived)) })
	c.awaitArchive("the failure is reported", func(a *wal.Archive) bool { return strings.Contains(a.Problem, twice) && a.Waiting >= 2 })
	c.awaitReplay(n1, n2, n3)
	pgtest.OK(t, n1.Kill())
	second, third := n2, n3
	if awaitBulletin(t, c.Cluster, "n1 is replaced", companions.NewPrimary("n1")).Primary == "n3" {
		second, third = n3, n2
	}
	c.fillSegment(second)
	c.awaitReplay(second, third)
	_, err := operator(t, second, third).Failover(pgtest.Context(t), api.Failover{To: third.Name, Force: true, AcceptLoss: second.Name})
	pgtest.OK(t, err)
	c.repairArchive()
	c.putIntoArchive(n1, twice)
	if a := c.awaitComplete(third); !slices.Equal(a.Unverified, []string{twice}) || len(a.Missing) > 0 || !harness.FileExists(filepath.Join(a.Dir, twice)) {
		t.Errorf("the archive is reported as %+v, want only %s as unverified, with a copy", a, twice)
	}
	c.restoreAll()
}

// The old primary has written WAL that the cluster lacks. It returns and becomes the primary again.
// The archive gets none of that WAL, and all of the cluster's.
func TestAnOldPrimaryArchivesNoDivergedWAL(t *testing.T) {
	tier.Nightly(t)
	conf := refusingCommand
	if harness.Major >= 15 {
		conf = "archive_library = basic_archive\nbasic_archive.archive_directory = 'ARCHIVE'\n"
	}
	c := startArchiving(t, conf)
	n1, n2 := c.Nodes[0], c.Nodes[1]
	c.add("w", true)
	c.breakArchive()
	last := c.fillSegment(n1)
	c.awaitReplay(n1, n2)
	pgtest.OK(t, n1.Kill())
	awaitBulletin(t, c.Cluster, "n1 is replaced", companions.NewPrimary("n1"))
	pgtest.OK(t, os.Remove(filepath.Join(n1.Dir, "postmaster.pid"))) // the killed process may be a zombie
	harness.RunAsServer(t, c.dir, strings.Repeat("INSERT INTO t VALUES (0)\nSELECT pg_switch_wal()\n", 2), "postgres", "--single", "-D", n1.Dir, "-c", "synchronous_commit=local", "postgres")
	c.fillSegment(n2)
	pgtest.OK(t, n1.Start())
	c.awaitHealthy()
	c.awaitReplay(n2, n1)
	_, err := operator(t, c.Nodes...).Switchover(pgtest.Context(t), "n1")
	pgtest.OK(t, err)
	c.repairArchive()
	if a := c.awaitComplete(n1); a.Dir != "" {
		t.Errorf("the archive is reported as %+v, want nothing missing or unverified", a)
	}
	names, err := filepath.Glob(c.archived("00000001" + strings.Repeat("?", 16)))
	pgtest.OK(t, err)
	if newest := filepath.Base(slices.Max(names)); newest != last {
		t.Errorf("the last segment of timeline 1 in the archive is %s, want %s", newest, last)
	}
	c.restoreAll()
	for _, n := range []*companions.Node{n1, n2} {
		harness.Await(t, n.Name+" to drop the slot that outlasts it", func() bool {
			return valueOn(t, n, "SELECT count(*)::text FROM pg_replication_slots WHERE slot_name LIKE 'helios_archive%' AND NOT temporary") == "0"
		})
	}
}

// No node has a segment that was not archived. The primary reports the gap until an operator removes
// the list, and archives the rest. With restore_command, a file that the archive refuses is verified.
func TestAGapInTheArchiveIsReported(t *testing.T) {
	tier.Nightly(t)
	c := startArchiving(t, refusingCommand+"restore_command = 'cp ARCHIVE/%f %p'\n")
	n1, n2 := c.Nodes[0], c.Nodes[1]
	c.add("w", true)
	c.breakArchive()
	twice, lost, kept := c.fillSegment(n1), c.fillSegment(n1), c.fillSegment(n1)
	execOn(t, n1, "CHECKPOINT") // otherwise n1 receives the lost segment again
	c.awaitReplay(n1, n2)
	pgtest.OK(t, n1.Kill())
	for _, n := range []*companions.Node{n1, n2} {
		pgtest.OK(t, os.Remove(inWAL(n, lost)))
	}
	awaitBulletin(t, c.Cluster, "n1 is replaced", companions.NewPrimary("n1"))
	c.repairArchive()
	c.putIntoArchive(n1, twice)
	c.awaitArchive("the primary waits for n1", func(a *wal.Archive) bool { return strings.Contains(a.Problem, lost+" is not archived") })
	pgtest.OK(t, n1.Start())
	c.awaitHealthy()
	a := c.awaitComplete(n2)
	if !slices.Equal(a.Missing, []string{lost}) || len(a.Unverified) > 0 || !harness.FileExists(c.archived(kept)) {
		t.Fatalf("the archive is reported as %+v, want only %s as missing, and %s archived", a, lost, kept)
	}
	awaitBulletin(t, c.Cluster, "n1 knows of the gap", func(b *topology.Bulletin) bool {
		return b.Nodes[0].Archive != nil && slices.Equal(b.Nodes[0].Archive.Missing, a.Missing)
	})
	pgtest.OK(t, os.Remove(filepath.Join(a.Dir, "missing")))
	c.awaitArchive("the gap is forgotten", func(a *wal.Archive) bool { return len(a.Missing) == 0 })
}

// Switchovers interrupt a slow archive_command that writes its file in two steps.
func TestSwitchoversLeaveTheArchiveComplete(t *testing.T) {
	tier.Nightly(t)
	c := startArchiving(t, "archive_command = 'test ! -f ARCHIVE/%f && touch ARCHIVE/%f && sleep 0.7 && cp %p ARCHIVE/%f'\n")
	c.add("w", true)
	from, to := c.Nodes[0], c.Nodes[1]
	for range 2 {
		// A primary that stops before its first report cannot prove what it has archived, and its files count as unverified.
		timeline := valueOn(t, from, "SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int::text")
		c.awaitArchive("a report of the primary", func(a *wal.Archive) bool { return a.Archived.Timeline.String() == timeline })
		c.fillSegment(from)
		c.fillSegment(from)
		c.awaitReplay(from, to)
		_, err := operator(t, c.Nodes...).Switchover(pgtest.Context(t), to.Name)
		pgtest.OK(t, err)
		c.awaitHealthy()
		from, to = to, from
	}
	if a := c.awaitComplete(from); a.Dir != "" {
		t.Errorf("the archive is reported as %+v, want nothing missing or unverified", a)
	}
	c.restoreAll()
}

// The archiver takes longer than a switchover waits, and the next primary does not archive.
func TestAPlannedStopLeavesNoGapInTheArchive(t *testing.T) {
	tier.Nightly(t)
	c := startArchiving(t, "archive_command = 'sleep 2; cp %p ARCHIVE/%f'\n")
	n1, n2 := c.Nodes[0], c.Nodes[1]
	execOn(t, n2, "ALTER SYSTEM SET archive_mode = off")
	pgtest.OK(t, n2.StopPostgres(pgtest.Context(t), pgctl.Fast))
	harness.Await(t, "the restart", func() bool { return valueOn(t, n2, "SHOW archive_mode") == "off" })
	c.add("w", true)
	names := []string{c.fillSegment(n1), c.fillSegment(n1), c.fillSegment(n1)}
	_, err := operator(t, c.Nodes...).Switchover(pgtest.Context(t), n2.Name)
	pgtest.OK(t, err)
	for _, name := range names {
		harness.Await(t, name+" in the archive", func() bool { return harness.FileExists(c.archived(name)) })
	}
}

// The archive fails, and the replica has no room for the WAL. So only the primary has it when it crashes.
func TestAnOldPrimaryKeepsAndArchivesItsUnarchivedWAL(t *testing.T) {
	tier.Nightly(t)
	for _, returns := range []string{"follows", "is rewound"} {
		t.Run(returns, func(t *testing.T) {
			c := startArchiving(t, refusingCommand+"max_slot_wal_keep_size = 1MB\n")
			n1, n2 := c.Nodes[0], c.Nodes[1]
			c.add("w", true)
			removes := func(primary, standby *companions.Node, name string) {
				execOn(t, standby, "ALTER SYSTEM SET wal_keep_size = 0", "SELECT pg_reload_conf()")
				harness.Await(t, standby.Name+" to remove "+name, func() bool {
					execOn(t, primary, "CHECKPOINT")
					c.awaitReplay(primary, standby)
					execOn(t, standby, "CHECKPOINT")
					return !harness.FileExists(inWAL(standby, name))
				})
			}
			c.breakArchive()
			only := c.fillSegment(n1)
			c.fillSegment(n1)
			c.fillSegment(n1)
			removes(n1, n2, only)
			pgtest.OK(t, n1.Kill())
			awaitBulletin(t, c.Cluster, "n1 is replaced", companions.NewPrimary("n1"))
			if returns == "is rewound" {
				pgtest.OK(t, os.Remove(filepath.Join(n1.Dir, "postmaster.pid"))) // the killed process may be a zombie
				harness.RunAsServer(t, c.dir, "INSERT INTO t VALUES (0)\n", "postgres", "--single", "-D", n1.Dir, "-c", "synchronous_commit=local", "postgres")
			}
			pgtest.OK(t, n1.Start())
			c.awaitHealthy()
			removes(n2, n1, only)
			c.repairArchive()
			if a := c.awaitComplete(n2); len(a.Missing) > 0 {
				t.Fatalf("the archive lacks %v", a.Missing)
			}
			c.restoreAll()
			harness.Await(t, "n1 to drop its copies", func() bool {
				copies, err := filepath.Glob(n1.Dir + ".pgctl/archive/unarchived-*/0*")
				return err == nil && len(copies) == 0
			})
		})
	}
}
