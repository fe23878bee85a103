package driver_test

import (
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A switchover with fencing: the old primary takes no more writes, and a replica is promoted when
// it has all WAL. Clients wait and see no error.
func TestASwitchoverByFenceCausesNoError(t *testing.T) {
	tier.Quick(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	db := open(t, c)
	known := harness.ClusterOf(t, db)
	ctx := pgtest.Context(t)
	l := startLoad(t, db, 8, 0, 4)
	l.awaitWrites(t, 200)

	old, next := c.Primary(), c.Nodes[1]
	fenced := time.Now()
	pgtest.OK(t, c.Fence(ctx, old))
	pgtest.OK(t, old.Await(ctx, "SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_xid IS NOT NULL)"))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	promoting := time.Now()
	pgtest.OK(t, c.Promote(ctx, next))
	promoted := time.Now()
	pgtest.OK(t, c.Follow(ctx, next))
	l.awaitWrites(t, 500)
	l.stop()

	gap := l.firstSince(promoting).Sub(promoted)
	t.Logf("FIGURES fence: promoted %v after the fence, first write %v after that; writes %d, reads %d, errors: %s",
		promoted.Sub(fenced).Round(time.Millisecond), gap.Round(time.Microsecond), l.count.Load(), l.reads.Load(), l.kinds())
	l.allow(t)
	l.verify(t, next)
	if t.Failed() {
		harness.ListNodes(t, known)
	}
}
