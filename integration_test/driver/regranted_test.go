package driver_test

import (
	"slices"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

func TestReadsReturnToReplicasWhenARevokeIsUndone(t *testing.T) {
	tier.CI(t)
	const functions = " EXECUTE ON FUNCTION pg_current_wal_insert_lsn(), pg_last_wal_replay_lsn() "
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx, replica := pgtest.Context(t), c.Replicas()[0]
	pgtest.OK(t, c.CreateUser(ctx, "app", ""))
	pgtest.OK(t, c.Primary().Exec(ctx, "CREATE TABLE t (id int); GRANT ALL ON t TO app"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	db := openAs(t, c, "app", frequentProbes)
	own, rows := helios.WithSession(ctx, helios.NewSession()), 0
	readIsOnReplica := func(write bool) (onReplica bool) {
		if write {
			harness.Exec(t, own, db, "INSERT INTO t VALUES (1)")
			rows++
		}
		var got int
		pgtest.OK(t, db.QueryRowContext(own, "SELECT count(*), pg_is_in_recovery() FROM t").Scan(&got, &onReplica))
		if shared := harness.Value[int](t, ctx, db, "SELECT count(*) FROM t"); got != rows || shared != rows {
			t.Fatalf("reads find %d rows, and %d without the session, want %d", got, shared, rows)
		}
		return onReplica
	}
	awaitProof := func(withWAL bool) {
		harness.Await(t, "the proof to change", func() bool {
			return !slices.ContainsFunc(harness.ClusterOf(t, db).Status().Nodes, func(n helios.NodeStatus) bool { return (n.Proof == "wal") != withWAL })
		})
	}
	readIsOnReplica(true)
	harness.Await(t, "a read on the replica", func() bool { return readIsOnReplica(false) })

	pgtest.OK(t, c.Primary().Exec(ctx, "REVOKE"+functions+"FROM PUBLIC"))
	awaitProof(false)
	pgtest.OK(t, replica.Exec(ctx, "SELECT pg_wal_replay_pause()"))
	for range 3 {
		readIsOnReplica(true)
	}
	written := time.Now()
	harness.Await(t, "a later probe", func() bool {
		return statusOf(harness.ClusterOf(t, db), c.Primary()).SeenAt.After(written.Add(100 * time.Millisecond))
	})
	if got := harness.Value[int](t, helios.MaxStaleness(ctx, time.Since(written)), db, "SELECT count(*) FROM t"); got != rows {
		t.Errorf("a bounded read finds %d rows, want %d", got, rows)
	}

	pgtest.OK(t, replica.Exec(ctx, "SELECT pg_wal_replay_resume()"))
	pgtest.OK(t, c.Primary().Exec(ctx, "GRANT"+functions+"TO PUBLIC"))
	awaitProof(true)
	readIsOnReplica(true)
	harness.Await(t, "a read on the replica again", func() bool { return readIsOnReplica(false) })
}
