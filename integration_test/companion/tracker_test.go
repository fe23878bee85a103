package companion_test

import (
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The replica's replay is paused before a commit to one table.
func TestCompanionsTrackTablesThroughASwitchover(t *testing.T) {
	tier.CI(t)
	c, ctx := startCompanions(t, companions.Options{Nodes: 2}), t.Context()
	execOn(t, primaryOf(t, c), "CREATE TABLE busy AS SELECT 0 AS n", "CREATE TABLE quiet (n int)")
	db, err := helios.Open(c.DSN() + "&consistency=global")
	pgtest.OK(t, err)
	defer db.Close()
	check := func() {
		t.Helper()
		primary, replica := primaryOf(t, c), standbyOf(t, c)
		onReplica := func() bool {
			return harness.Value[bool](t, ctx, db, "SELECT pg_is_in_recovery() FROM (SELECT count(*) FROM quiet) q")
		}
		harness.Await(t, "a read on a replica that lacks a commit to another table", func() bool {
			execOn(t, replica, "SELECT pg_wal_replay_resume()")
			// A checkpoint lists the running transactions. A replica that has started proves nothing before a commit.
			execOn(t, primary, "CHECKPOINT", "SELECT pg_current_xact_id()")
			harness.Await(t, "a read on the replica", onReplica)
			execOn(t, replica, "SELECT pg_wal_replay_pause()")
			want := queryOn[int](t, primary, "UPDATE busy SET n = n + 1 RETURNING n")
			if got := harness.Value[int](t, ctx, db, "SELECT n FROM busy"); got != want {
				t.Fatalf("stale read: %d, want %d", got, want)
			}
			return onReplica() && queryOn[int](t, replica, "SELECT n FROM busy") < want
		})
		execOn(t, replica, "SELECT pg_wal_replay_resume()")
	}
	check()
	awaitSwitchover(t, c, standbyOf(t, c))
	awaitBulletin(t, c, "the old primary follows", companions.Healthy(2))
	check()
}
