package driver_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

// A cluster that was put back to a snapshot has the same system identifier and timeline. Here the records of both histories
// also have the same lengths, and both end with the zeros after a switch of the segment. So the later WAL fits the earlier one.
func TestATrackerDoesNotJoinTwoHistories(t *testing.T) {
	tier.CI(t)
	t.Parallel()
	settings := map[string]string{"autovacuum": "off", "full_page_writes": "off"}
	before, after := pgtest.New(t, pgtest.Options{Settings: settings}), pgtest.New(t, pgtest.Options{Replicas: 1, Settings: settings})
	ctx, old, restored := pgtest.Context(t), before.Primary(), after.Primary()
	nextSegment := func(n *pgtest.Node) wal.LSN {
		pgtest.OK(t, n.Exec(ctx, "SELECT pg_logical_emit_message(false, '', ''); SELECT pg_switch_wal()"))
		return harness.WrittenOn(ctx, t, n)
	}
	for _, n := range []*pgtest.Node{old, restored} {
		pgtest.OK(t, n.Exec(ctx, "CREATE TABLE counter AS SELECT 0 AS n; CREATE TABLE other AS SELECT 0 AS n"))
	}
	address := fmt.Sprint("127.0.0.1:", harness.FreePort(t))
	for a, b := nextSegment(old), nextSegment(restored); a>>20 != b>>20; {
		if a < b {
			a = nextSegment(old)
		} else {
			b = nextSegment(restored)
		}
	}
	startTrackerOf(t, []*pgtest.Node{old, restored}, address)
	pgtest.OK(t, old.Await(ctx, "SELECT count(*) > 0 FROM pg_stat_replication WHERE state = 'streaming'"))
	for _, n := range []*pgtest.Node{old, restored} {
		pgtest.OK(t, n.Exec(ctx, "CHECKPOINT"))
		nextSegment(n)
	}
	pgtest.OK(t, after.WaitCaughtUp(ctx))
	pgtest.OK(t, after.Nodes[1].Exec(ctx, "SELECT pg_wal_replay_pause()"))
	pgtest.OK(t, old.Exec(ctx, "UPDATE other SET n = 1"))
	pgtest.OK(t, restored.Exec(ctx, "UPDATE counter SET n = 1"))
	nextSegment(restored)
	pgtest.OK(t, old.Await(ctx, "SELECT bool_or(sent_lsn >= $1::text::pg_lsn) FROM pg_stat_replication", nextSegment(old).String()))
	pgtest.OK(t, before.Kill(old))

	const read = "SELECT n FROM counter"
	db, tracked := open(t, after, "consistency=global", "catch_up=0", "companion_sslmode=disable", "tracker="+address), 0
	harness.Await(t, "reads with the tracker", func() bool {
		pgtest.OK(t, restored.Exec(ctx, "CHECKPOINT"))
		if got := harness.Value[int](t, ctx, db, read); got != 1 {
			t.Fatalf("stale read: the counter is %d, want 1", got)
		}
		route, err := harness.ClusterOf(t, db).Explain(ctx, read)
		pgtest.OK(t, err)
		if strings.Contains(route.Cause, "a commit counts for all tables") {
			tracked++
		}
		return tracked == 10
	})
}
