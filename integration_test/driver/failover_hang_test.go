package driver_test

import (
	"path"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The primary hangs: its sockets stay open, but it does not answer. Another node is promoted, and
// later the old primary continues as a second primary. It must get no more writes.
func TestAHungPrimaryGetsNoWritesAfterItsReplacement(t *testing.T) {
	tier.Nightly(t)
	t.Run("promoted at once", func(t *testing.T) { hang(t, false) })
	t.Run("promoted after the driver noticed the hang", func(t *testing.T) { hang(t, true) })
}

// hang runs the test. If noticed is true, the replica is promoted only after the driver has marked
// the primary as down.
func hang(t *testing.T, noticed bool) {
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	db := open(t, c, "probe_interval=200ms", "probe_timeout=300ms")
	known := harness.ClusterOf(t, db)
	ctx := pgtest.Context(t)
	l := startLoad(t, db, 8, 2, 4)
	replicated(t, c)
	l.awaitWrites(t, 200)

	old := c.Primary()
	frozen := time.Now()
	pgtest.OK(t, c.Freeze(old))
	t.Cleanup(func() { c.Thaw(old) })
	next, err := c.BestReplica(ctx)
	pgtest.OK(t, err)
	if noticed {
		harness.Await(t, "the driver to have no primary", func() bool { return known.Status().Primary == "" })
	}
	promoting := time.Now()
	pgtest.OK(t, c.Promote(ctx, next))
	promoted := time.Now()
	harness.Await(t, "the statements in flight on the old primary to be aborted", func() bool { return statusOf(known, old).Conns.Busy == 0 })
	aborted := time.Now()
	pgtest.OK(t, c.Follow(ctx, next))
	l.awaitWrites(t, 500)
	first := l.firstSince(promoting)

	begunLater := l.next.Load() // larger ids are assigned after the driver has left the old primary
	pgtest.OK(t, c.Thaw(old))
	harness.Await(t, "the old primary to be refused", func() bool { return statusOf(known, old).State == "refused" })
	l.awaitWrites(t, 500)
	l.stop()

	t.Logf("FIGURES hang (%s): promoted %v after the freeze, first write %v after that, statements in flight aborted %v after the freeze; writes %d, reads %d, errors: %s",
		path.Base(t.Name()), promoted.Sub(frozen).Round(time.Millisecond), first.Sub(promoted).Round(time.Microsecond), aborted.Sub(frozen).Round(time.Millisecond),
		l.count.Load(), l.reads.Load(), l.kinds())
	l.allow(t, "write: outcome unknown", "write: not committed", falseAlarm, falseAlarmToWriter)
	l.verify(t, next)
	fewFalseAlarms(t, known)
	if reason := statusOf(known, old).Reason; !strings.Contains(reason, "timeline") {
		t.Errorf("the old primary is refused with reason %q, want one that names its timeline", reason)
	}

	// Some commits were running when the old primary froze. They still wait for a replica. End
	// their wait, so that their rows become visible.
	pgtest.OK(t, c.Configure(ctx, old, map[string]string{"synchronous_standby_names": ""}))
	awaitNoneWaiting(t, old)
	for id := range idsOf(t, old) {
		if max(id, -id) > begunLater {
			t.Errorf("id %d was written to the old primary after its replacement", id)
		}
	}
}
