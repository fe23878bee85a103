package relay_test

import (
	"context"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// receiverPIDs identify a standby's postmaster and walreceiver.
type receiverPIDs struct {
	started  string // start time of the postmaster
	receiver int    // PID of the walreceiver
}

func receiverOf(ctx context.Context, t testing.TB, n *pgtest.Node) (r receiverPIDs) {
	t.Helper()
	conn, err := n.Connect(ctx)
	pgtest.OK(t, err)
	defer conn.Close(ctx) // after a read, an error of Close does not matter
	pgtest.OK(t, n.Await(ctx, "SELECT count(*) = 1 FROM pg_stat_wal_receiver"))
	pgtest.OK(t, conn.QueryRow(ctx, "SELECT pg_postmaster_start_time()::text, (SELECT pid FROM pg_stat_wal_receiver)").Scan(&r.started, &r.receiver))
	return r
}

// wantReceiver fails the test if a standby or its walreceiver was restarted.
func wantReceiver(ctx context.Context, t testing.TB, n *pgtest.Node, before receiverPIDs) {
	t.Helper()
	if now := receiverOf(ctx, t, n); now != before {
		t.Errorf("%s has the processes %+v, want %+v as before the failover", n.Name, now, before)
	}
}

// awaitTimeline waits until the standby's walreceiver streams on this timeline.
func awaitTimeline(ctx context.Context, t testing.TB, n *pgtest.Node, timeline int) {
	t.Helper()
	pgtest.OK(t, n.Await(ctx, "SELECT count(*) = 1 FROM pg_stat_wal_receiver WHERE received_tli = $1 AND status = 'streaming'", timeline))
}

// write creates a table with some rows, and returns when these standbys have replayed it.
func write(ctx context.Context, t testing.TB, primary *pgtest.Node, name string, standbys ...*pgtest.Node) {
	t.Helper()
	pgtest.OK(t, primary.Exec(ctx, "CREATE TABLE "+name+" AS SELECT i, md5(i::text) FROM generate_series(1, 2000) i"))
	awaitReplayed(t, primary, standbys...)
}

// The primary fails and another standby is promoted. The standby behind the relay follows on its
// existing connection. It does not matter whether the relay's sources named both servers from the
// beginning or are changed after the failover.
func TestAStandbyBehindARelayFollowsAFailover(t *testing.T) {
	tier.Nightly(t)
	for name, both := range map[string]bool{"the sources name both": true, "the source is changed": false} {
		t.Run(name, func(t *testing.T) {
			c := pgtest.New(t, pgtest.Options{Replicas: 2})
			ctx := pgtest.Context(t)
			n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
			r := startRelay(t, n1.Server().Conninfo(""))
			if both {
				source(t, r, n1, n2)
			}
			streamFrom(ctx, t, n3, r.conninfo("n3"))
			load := startPgbench(t, c)
			awaitReplayed(t, n1, n2, n3)
			load.stop()
			write(ctx, t, n1, "before", n2, n3)
			before := receiverOf(ctx, t, n3)

			pgtest.OK(t, c.Kill(n1))
			pgtest.OK(t, c.Promote(ctx, n2))
			promoted := time.Now()
			if !both {
				source(t, r, n2)
			}
			awaitTimeline(ctx, t, n3, 2)
			t.Logf("FIGURES promoted until the standby streams timeline 2: %v", time.Since(promoted))
			write(ctx, t, n2, "after", n3)
			load = resumePgbench(t, c)
			awaitReplayed(t, n2, n3)
			load.stop()
			awaitSame(ctx, t, n2, n3)
			awaitSamePosition(ctx, t, n2, n3)
			wantReceiver(ctx, t, n3, before)
		})
	}
}

// The relay's source is a standby that is promoted. The relay keeps its connection, and so do the
// standbys behind it and behind a second relay.
func TestARelayStaysWithASourceThatIsPromoted(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 3})
	ctx := pgtest.Context(t)
	n1, n2, n3, n4 := c.Nodes[0], c.Nodes[1], c.Nodes[2], c.Nodes[3]
	near := startRelay(t, n2.Server().Conninfo(""))
	far := startRelay(t, near.conninfo(""))
	streamFrom(ctx, t, n3, near.conninfo("n3"))
	streamFrom(ctx, t, n4, far.conninfo("n4"))
	write(ctx, t, n1, "before", n2, n3, n4)
	three, four := receiverOf(ctx, t, n3), receiverOf(ctx, t, n4)
	since := near.Status().Since

	pgtest.OK(t, c.Kill(n1))
	pgtest.OK(t, c.Promote(ctx, n2))
	write(ctx, t, n2, "after", n3, n4)
	awaitTimeline(ctx, t, n3, 2)
	awaitTimeline(ctx, t, n4, 2)
	awaitSame(ctx, t, n2, n3, n4)
	wantReceiver(ctx, t, n3, three)
	wantReceiver(ctx, t, n4, four)
	if again := near.Status().Since; again != since {
		t.Errorf("the relay connected to its source again at %v, want the connection since %v to stay", again, since)
	}
}

// Two relays in a row follow two failovers. A standby that was down meanwhile goes from timeline 1
// to 3.
func TestTwoRelaysFollowTwoFailovers(t *testing.T) {
	tier.Quick(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 4})
	ctx := pgtest.Context(t)
	n1, n2, n3, n4, n5 := c.Nodes[0], c.Nodes[1], c.Nodes[2], c.Nodes[3], c.Nodes[4]
	near := startRelay(t, n1.Server().Conninfo(""))
	source(t, near, n1, n2, n3)
	far := startRelay(t, near.conninfo(""))
	streamFrom(ctx, t, n4, far.conninfo("n4"))
	streamFrom(ctx, t, n5, far.conninfo("n5"))
	write(ctx, t, n1, "on_1", n2, n3, n4, n5)
	before := receiverOf(ctx, t, n4)
	pgtest.OK(t, c.Kill(n5))

	pgtest.OK(t, c.Kill(n1))
	pgtest.OK(t, c.Promote(ctx, n2))
	pgtest.OK(t, c.FollowOne(ctx, n3, n2))
	write(ctx, t, n2, "on_2", n3, n4)
	pgtest.OK(t, c.Kill(n2))
	pgtest.OK(t, c.Promote(ctx, n3))
	write(ctx, t, n3, "on_3", n4)

	pgtest.OK(t, c.Start(ctx, n5))
	awaitTimeline(ctx, t, n4, 3)
	awaitTimeline(ctx, t, n5, 3)
	awaitSame(ctx, t, n3, n4, n5)
	wantReceiver(ctx, t, n4, before)
}

// The old primary comes back after a failover and takes writes on its old timeline. The relay does
// not follow it, even if no other source is available.
func TestARelayDoesNotFollowAnOutdatedPrimary(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	ctx := pgtest.Context(t)
	n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
	r := startRelay(t, n1.Server().Conninfo(""))
	source(t, r, n1, n2)
	streamFrom(ctx, t, n3, r.conninfo("n3"))
	write(ctx, t, n1, "before", n2, n3)
	pgtest.OK(t, c.Kill(n1))
	pgtest.OK(t, c.Promote(ctx, n2))
	write(ctx, t, n2, "after", n3)

	pgtest.OK(t, c.Start(ctx, n1))
	pgtest.OK(t, n1.Exec(ctx, "CREATE TABLE lost AS SELECT generate_series(1, 100000)"))
	write(ctx, t, n2, "meanwhile", n3)
	pgtest.OK(t, c.Kill(n2))
	harness.Await(t, "the relay to refuse the old primary", func() bool {
		s := r.Status()
		return !s.Connected && harness.ContainsAll(s.Error, "timeline 1", "left behind")
	})
	head := r.Status().Head
	pgtest.OK(t, n1.Exec(ctx, "CREATE TABLE lost_too AS SELECT generate_series(1, 100000)"))
	pgtest.OK(t, c.Start(ctx, n2))
	write(ctx, t, n2, "again", n3)
	awaitSame(ctx, t, n2, n3)
	if r.Status().Timeline != 2 || r.Status().Head < head {
		t.Errorf("the relay is on timeline %s at %s, want timeline 2 at %s or later", r.Status().Timeline, r.Status().Head, head)
	}
}
