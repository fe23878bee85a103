package companion_test

import (
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
)

func TestAnOldPrimaryIsRewoundAlthoughItHasRemovedTheWALOfTheFork(t *testing.T) {
	tier.Nightly(t)
	if harness.Major < 14 {
		t.Skip("fillSegment needs the arithmetic on pg_lsn of PostgreSQL 14")
	}
	c := startArchiving(t, refusingCommand+"restore_command = 'cp ARCHIVE/%f %p'\n")
	c.add("w", true)
	old, next := primaryOf(t, c.Cluster), standbyOf(t, c.Cluster)
	c.fillSegment(old)
	execOn(t, next, "ALTER SYSTEM SET restore_command = ''") // it must not get the lost commits from the archive
	c.awaitReplay(old, next)
	fork := valueOn(t, old, "SELECT pg_walfile_name(pg_current_wal_lsn())")
	pgtest.OK(t, next.Kill())
	harness.Await(t, "a checkpoint to remove "+fork, func() bool {
		c.awaitComplete(old)
		execOn(t, old, "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE active", "CHECKPOINT")
		return !harness.FileExists(inWAL(old, fork))
	})
	pgtest.OK(t, old.Kill())
	pgtest.OK(t, next.Start())
	harness.Await(t, "the failover to be forced", func() bool {
		operator(t, c.Nodes...).Failover(pgtest.Context(t), api.Failover{To: next.Name, Force: true, AcceptLoss: old.Name})
		return valueOn(t, next, "SELECT pg_is_in_recovery()::text") == "false"
	})
	awaitBulletin(t, c.Cluster, next.Name+" is the primary", companions.NewPrimary(old.Name))
	pgtest.OK(t, old.Start())
	c.awaitHealthy()
	if !queryOn[bool](t, old, "SELECT coalesce(pg_read_file('backup_label.old', 0, 1000, true) ~ 'BACKUP METHOD: pg_rewind', false)") {
		t.Errorf("%s was not rewound", old.Name)
	}
	if rows := queryOn[int](t, old, "SELECT count(*) FROM t"); rows != 100 {
		t.Errorf("%s has %d rows, want 100", old.Name, rows)
	}
}
