package relay_test

import (
	"path/filepath"
	"regexp"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal/relay"
)

// The promoted standby has less WAL than the relay. The relay drops the WAL past the fork. It
// refuses a standby that has this WAL with PostgreSQL's error, until the standby is rewound or
// cloned again. A standby that was down at the time receives only WAL of the new timeline.
func TestWhatAPromotedStandbyLackedIsDropped(t *testing.T) {
	tier.Nightly(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 3})
	ctx := pgtest.Context(t)
	n1, n2, n3, n4 := c.Nodes[0], c.Nodes[1], c.Nodes[2], c.Nodes[3]
	spool := &receivedWAL{dir: t.TempDir()}
	near := startRelay(t, n1.Server().Conninfo(""), func(cfg *relay.Config) { cfg.SpoolDir = spool.dir })
	far := startRelay(t, near.conninfo(""))
	streamFrom(ctx, t, n3, far.conninfo("n3"))
	streamFrom(ctx, t, n4, far.conninfo("n4"))
	write(ctx, t, n1, "common", n2, n3, n4)

	pgtest.OK(t, c.Freeze(n2))
	pgtest.OK(t, c.Stop(ctx, n4, pgctl.Fast))
	for _, table := range []string{"lost_1", "lost_2"} { // the lost WAL covers more than one segment
		write(ctx, t, n1, table, n3)
		pgtest.OK(t, n1.Exec(ctx, "SELECT pg_switch_wal()"))
	}
	write(ctx, t, n1, "lost_3", n3)
	lost := far.Status().Head
	pgtest.OK(t, c.Kill(n1))
	// Kill n2 while it is frozen: after a thaw it would receive the WAL that the primary had
	// already sent.
	pgtest.OK(t, c.Kill(n2))
	pgtest.OK(t, c.Start(ctx, n2))
	pgtest.OK(t, c.Promote(ctx, n2))
	source(t, near, n2)
	harness.Await(t, "both relays to be on timeline 2", func() bool { return near.Status().Timeline == 2 && far.Status().Timeline == 2 })

	write(ctx, t, n2, "won")
	pgtest.OK(t, c.Start(ctx, n4))
	awaitSame(ctx, t, n2, n4)
	if head := far.Status().Head; head >= lost {
		t.Errorf("the relay is at %s, want it before %s, the end of the dropped WAL", head, lost)
	}
	awaitLog(t, n3, "requested starting point", "on timeline 1 is not in this server's history")
	if won, err := pgtest.Value[bool](ctx, n3, "SELECT to_regclass('won') IS NOT NULL"); err != nil || won {
		t.Errorf("the diverged standby has a table from after the fork: %t, error %v", won, err)
	}

	pgtest.OK(t, c.Rejoin(ctx, n3))
	streamFrom(ctx, t, n3, far.conninfo("n3"))
	write(ctx, t, n2, "healed", n3, n4)
	awaitSame(ctx, t, n2, n3, n4)
	// The relay's spool has the new timeline too.
	for range 2 {
		pgtest.OK(t, n2.Exec(ctx, "SELECT pg_switch_wal()"))
		pgbench(ctx, t, n2, "-i", "-q")
	}
	last := spool.awaitSegment(t, segmentBefore(ctx, t, n2))
	spool.compare(t, filepath.Join(harness.OwnServer(t, n2).Dir(), "pg_wal"), regexp.MustCompile(`^00000002([0-9A-F]{16}|\.history)$`), last)
	for _, n := range []*pgtest.Node{n2, n3, n4} {
		lost, err := pgtest.Value[bool](ctx, n, "SELECT to_regclass('lost_1') IS NOT NULL")
		if err != nil || lost {
			t.Errorf("%s has a table from the dropped WAL: %t, error %v", n.Name, lost, err)
		}
	}
}
