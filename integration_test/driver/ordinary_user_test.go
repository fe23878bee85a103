package driver_test

import (
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// Without pg_monitor, a replica tells its new timeline only after its next restart point. A replica that
// follows the old primary instead passes the same LSNs, and must not get reads.
func TestAnOrdinaryUserReadsOnReplicasAfterAFailover(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 3})
	ctx := pgtest.Context(t)
	old, next, follower, astray := c.Nodes[0], c.Nodes[1], c.Nodes[2], c.Nodes[3]
	pgtest.OK(t, old.Exec(ctx, "CREATE TABLE t (id int)"))
	db, _ := role(t, c, "app", "probe_interval=50ms")
	known := harness.ClusterOf(t, db)
	pgtest.OK(t, db.PingContext(ctx))
	awaitRoles(t, known, old, 3)

	pgtest.OK(t, c.Promote(ctx, next))
	pgtest.OK(t, c.FollowOne(ctx, follower, next))
	harness.Await(t, "the new primary", func() bool { return known.Status().Primary == next.Addr() })
	pgtest.OK(t, old.Exec(ctx, "INSERT INTO t SELECT 0 FROM generate_series(1, 10000)"))
	harness.Await(t, "the timeline of the follower", func() bool { return statusOf(known, follower).Timeline == 2 })

	session := helios.WithSession(ctx, helios.NewSession())
	harness.Exec(t, session, db, "INSERT INTO t VALUES (1)")
	pgtest.OK(t, c.WaitCaughtUp(ctx, follower))
	harness.Await(t, "reads on the follower", func() bool {
		if n := harness.Value[int](t, session, db, "SELECT count(*) FROM t"); n != 1 {
			t.Fatalf("the session reads %d rows, want 1", n)
		}
		return statusOf(known, follower).Reads >= 20
	})
	if got := statusOf(known, astray); got.Timeline != 1 || got.Reads != 0 {
		t.Errorf("the replica of the old primary has timeline %s and %d reads, want 1 and none", got.Timeline, got.Reads)
	}

	pgtest.OK(t, c.Kill(astray))
	pgtest.OK(t, follower.Await(ctx, "SELECT NOT EXISTS (SELECT FROM pg_class WHERE relname LIKE 'helios%')"))
	dropped := statusOf(known, follower).SeenAt
	harness.Await(t, "another probe", func() bool { return statusOf(known, follower).SeenAt.After(dropped) })
	if got := statusOf(known, follower).Timeline; got != 2 {
		t.Errorf("the follower has timeline %s after the view was dropped, want 2", got)
	}
}

// The driver's temporary view must not execute code of the application.
func TestAnOrdinaryUserFiresNoEventTrigger(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	ctx := pgtest.Context(t)
	db, _ := role(t, c, "app", "probe_interval=10ms")
	pgtest.OK(t, c.Primary().Exec(ctx, `CREATE SEQUENCE fired;
		CREATE FUNCTION note() RETURNS event_trigger SECURITY DEFINER LANGUAGE plpgsql AS 'BEGIN PERFORM nextval(''fired''); END';
		CREATE EVENT TRIGGER note ON ddl_command_start EXECUTE FUNCTION note()`))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	pgtest.OK(t, db.PingContext(ctx))
	next, follower := c.Nodes[1], c.Nodes[2]
	pgtest.OK(t, c.Promote(ctx, next))
	pgtest.OK(t, c.FollowOne(ctx, follower, next))
	pgtest.OK(t, c.WaitStreaming(ctx, follower))
	known := harness.ClusterOf(t, db)
	awaitRoles(t, known, next, 1)
	for range 20 {
		seen := statusOf(known, next).SeenAt
		harness.Await(t, "another probe", func() bool { return statusOf(known, next).SeenAt.After(seen) })
	}
	if fired, err := pgtest.Value[bool](ctx, next, "SELECT is_called FROM fired"); fired || err != nil {
		t.Errorf("the event trigger has fired = %t, %v; want false", fired, err)
	}
}
