package relay_test

import (
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

// A diverged standby has WAL of the old timeline past the fork. It keeps asking the new primary for
// WAL, and each time reports a flush position beyond all WAL of the primary. PostgreSQL accepts
// this position, and releases synchronous commits that no standby has. The relay ignores the
// position.
func TestADivergedStandbyNeverReleasesACommit(t *testing.T) {
	tier.CI(t)
	c := newSyncCluster(t, 2)
	ctx := pgtest.Context(t)
	next, diverged := c.Nodes[1], c.Nodes[2]
	strayed := divergeFrom(t, c, diverged, next)

	// The standby reports its position once in this interval, however often it asks for WAL.
	pgtest.OK(t, c.Configure(ctx, diverged, map[string]string{"wal_receiver_status_interval": "1s"}))

	r := startRelay(t, next.Server().Conninfo(""), acknowledging(t, "ANY 1 (n3)"))
	streamFrom(ctx, t, diverged, r.conninfo("n3"))
	awaitHead(t, r.Relay, harness.WrittenOn(ctx, t, next))
	first := beginCommit(t, next, "on", 1)
	first.awaitWait(ctx)
	for range 2 {
		awaitNextStatus(t, r.Relay, "n3")
	}
	waits(t, r, first)
	if got := positionsOf(ctx, t, next, syncName); got.Flush.Valid {
		t.Errorf("the new primary has flush position %s, although only a diverged standby was connected", got.Flush.String)
	}

	// PostgreSQL itself releases the same commit, although no standby has its row.
	r.halt()
	streamFrom(ctx, t, diverged, next.Server().Conninfo(syncName))
	first.returns()
	rows := harness.ValueOf[int](t, ctx, diverged, "SELECT count(*) FROM t WHERE n = 1")
	if rows != 0 {
		t.Fatalf("the diverged standby has the row of the commit, so it has not diverged")
	}

	// After a rewind, the standby confirms commits again. PostgreSQL has already released commits up
	// to the end of the standby's old WAL, so the next commit must be beyond that position.
	pgtest.OK(t, c.Rejoin(ctx, diverged))
	for harness.WrittenOn(ctx, t, next) <= strayed {
		pgtest.OK(t, next.Exec(ctx, "INSERT INTO t SELECT generate_series(1, 10000)"))
	}
	r.start()
	second := beginCommit(t, next, "on", 2)
	waits(t, r, second)
	streamFrom(ctx, t, diverged, r.conninfo("n3"))
	second.returns()
	awaitSame(ctx, t, next, diverged)
}

// awaitNextStatus returns when the subscriber has reported its position once more.
func awaitNextStatus(t testing.TB, r *relay.Relay, name string) {
	t.Helper()
	before, _ := subscriber(r, name)
	harness.Await(t, name+" to report its position", func() bool {
		now, _ := subscriber(r, name)
		return now.Heard.After(before.Heard)
	})
}

// divergeFrom kills the primary and promotes a standby that lacks the last WAL. Another standby,
// stray, has received this WAL and keeps running on the old timeline. divergeFrom returns the end
// of its WAL.
func divergeFrom(t *testing.T, c *pgtest.Cluster, stray, next *pgtest.Node) wal.LSN {
	t.Helper()
	ctx := pgtest.Context(t)
	old := c.Primary()
	// All WAL from here on is in one segment. A standby asks for WAL from the start of its current
	// segment, and would be refused if that start were beyond the fork.
	pgtest.OK(t, old.Exec(ctx, "SELECT pg_switch_wal()"))
	pgtest.OK(t, old.Exec(ctx, "INSERT INTO t VALUES (0)"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	streamFrom(ctx, t, next, "")
	pgtest.OK(t, old.Await(ctx, "SELECT count(*) = 1 FROM pg_stat_replication"))
	pgtest.OK(t, old.Exec(ctx, "INSERT INTO t SELECT n FROM generate_series(1000, 20000) n"))
	strayed := harness.WrittenOn(ctx, t, old)
	pgtest.OK(t, stray.WaitReplayed(ctx, strayed))
	pgtest.OK(t, c.Kill(old))
	pgtest.OK(t, c.Promote(ctx, next))
	return strayed
}
