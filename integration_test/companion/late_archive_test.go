package companion_test

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/companion/restorecmd"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// lateRestore needs longer than a standby usually waits. It lists its calls in the data directory.
const lateRestore = "restore_command = 'sleep 2.5; echo %f >> pgsql_tmp.calls; cp ARCHIVE/%f %p'\n"

// A backup that was restored for a drill has written timeline 2 to the archive, just before the primary crashes.
func TestAPromotionSkipsATimelineInALateArchive(t *testing.T) {
	tier.Nightly(t)
	c := startArchiving(t, refusingCommand+lateRestore)
	n1, n2 := c.Nodes[0], c.Nodes[1]
	c.add("w", true)
	harness.Await(t, "the companion to try the command", func() bool {
		calls, _ := os.ReadFile(filepath.Join(n2.Dir, "pgsql_tmp.calls"))
		return strings.Contains(string(calls), "FFFFFFFF.history")
	})
	pgtest.OK(t, pgctl.WriteFile(c.archived("00000002.history"), "1\t0/1000000\tno recovery target specified\n"))
	pgtest.OK(t, n1.Kill())
	if b := awaitBulletin(t, c.Cluster, "n1 is replaced", companions.NewPrimary("n1")); b.Timeline != 3 {
		t.Errorf("the new primary is on timeline %s, want 3", b.Timeline)
	}
}

// One call of restore_command is late, so PostgreSQL on the replica does not ask the archive for two minutes. The archive
// is fast again when a restored backup writes timeline 2 to it.
func TestAPromotionSkipsATimelineAfterOneLateCall(t *testing.T) {
	tier.Nightly(t)
	c := startArchiving(t, refusingCommand+"restore_command = 'test ! -f ARCHIVE/slow -o %f = FFFFFFFF.history || sleep 2.5; cp ARCHIVE/%f %p'\n")
	n1, n2 := c.Nodes[0], c.Nodes[1]
	pgtest.OK(t, pgctl.WriteFile(c.archived("slow"), ""))
	harness.Await(t, "a call to be late", func() bool {
		if pid := queryOn[int](t, n2, "SELECT coalesce((SELECT pid FROM pg_stat_wal_receiver), 0)"); pid != 0 {
			_ = syscall.Kill(pid, syscall.SIGTERM) // PostgreSQL asks the archive when streaming ends
		}
		return harness.FileExists(filepath.Join(n2.Dir, restorecmd.LateFile))
	})
	pgtest.OK(t, os.Remove(c.archived("slow")))
	c.awaitHealthy()
	c.awaitReplay(n1, n2)
	pgtest.OK(t, pgctl.WriteFile(c.archived("00000002.history"), "1\t0/1000000\tno recovery target specified\n"))
	_, err := operator(t, c.Nodes...).Switchover(pgtest.Context(t), n2.Name)
	pgtest.OK(t, err)
	if b := awaitBulletin(t, c.Cluster, "n1 is replaced", companions.NewPrimary("n1")); b.Timeline != 3 {
		t.Errorf("the new primary is on timeline %s, want 3", b.Timeline)
	}
}

// The archive has timeline 2, and hangs when it is asked for the next one.
func TestAPromotionSaysThatTheArchiveIsSilent(t *testing.T) {
	tier.Nightly(t)
	c := startArchiving(t, refusingCommand+"restore_command = 'test %f != 00000003.history || sleep 60; cp ARCHIVE/%f %p'\n")
	n1, n2 := c.Nodes[0], c.Nodes[1]
	c.add("w", true)
	log := restartLogging(t, n2, nil, n2.Flags...)
	c.awaitHealthy()
	pgtest.OK(t, pgctl.WriteFile(c.archived("00000002.history"), "1\t0/1000000\tno recovery target specified\n"))
	pgtest.OK(t, n1.Kill())
	if b := awaitBulletin(t, c.Cluster, "n1 is replaced", companions.NewPrimary("n1")); b.Timeline != 3 {
		t.Errorf("the new primary is on timeline %s, want 3", b.Timeline)
	}
	harness.Await(t, "the log to show the promotion", func() bool { return strings.Contains(log.String(), "the server is now the primary") })
	if !strings.Contains(log.String(), "the WAL archive has not answered") {
		t.Error("the log of the new primary does not say that the archive was silent")
	}
}

// The replica was away, and only the archive has the last segments. With the limit, the election waits for them.
// Without it, the promotion does.
func TestAPromotionTakesCommitsFromALateArchive(t *testing.T) {
	tier.Nightly(t)
	for _, limit := range []string{"1MB", "0"} {
		t.Run("max_failover_lag="+limit, func(t *testing.T) {
			c := startArchiving(t, refusingCommand+lateRestore, "--max_failover_lag="+limit)
			n1, n2 := c.Nodes[0], c.Nodes[1]
			c.add("w", true)
			c.awaitReplay(n1, n2)
			pgtest.OK(t, n2.Kill())
			c.fillSegment(n1)
			c.awaitComplete(n1)
			awaitLeaderKnows(t, c.Cluster, n1)
			pgtest.OK(t, n1.Kill())
			pgtest.OK(t, n2.Start())
			awaitBulletin(t, c.Cluster, "n1 is replaced", companions.NewPrimary("n1"))
			if rows := queryOn[int](t, n2, "SELECT count(*) FROM t"); rows != c.rows {
				t.Errorf("the new primary has %d rows, want the %d that are archived", rows, c.rows)
			}
		})
	}
}
