package relay_test

import (
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal/relay"
)

// A relay restarts and finds only an outdated primary. It keeps its spool, since the WAL in it may
// have been acknowledged. It continues when a source has the following WAL.
func TestARestartedRelayKeepsItsSpoolWithAnOutdatedPrimary(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	old, next := c.Nodes[0], c.Nodes[1]
	r := startRelay(t, old.Server().Conninfo(""), func(cfg *relay.Config) {
		cfg.SpoolDir, cfg.Acknowledge = t.TempDir(), relay.Policy{Mode: relay.ConfirmReceipt}
	})
	write(ctx, t, old, "before", next)
	pgtest.OK(t, c.Kill(old))
	pgtest.OK(t, c.Promote(ctx, next))
	source(t, r, next)
	harness.Await(t, "the relay to be on timeline 2", func() bool { return r.Status().Timeline == 2 })
	write(ctx, t, next, "acknowledged")
	written := harness.WrittenOn(ctx, t, next)
	harness.Await(t, "the spool to have the write", func() bool { return r.Status().Confirmed.Flush >= written })

	r.halt()
	pgtest.OK(t, c.Start(ctx, old)) // as a primary, on timeline 1
	r.start()
	harness.Await(t, "the relay to refuse the outdated primary", func() bool {
		return strings.Contains(r.Status().Error, "on timeline 1: a primary that was left behind")
	})
	source(t, r, old, next)
	harness.Await(t, "the relay to continue where its spool ends", func() bool {
		s := r.Status()
		return s.Connected && s.Timeline == 2 && s.Tail <= written && s.Confirmed.Flush >= written
	})
	if s := r.Status(); s.Spool == nil || s.Spool.Oldest > 0x2000000 {
		t.Errorf("the spool was created again: %+v", s.Spool)
	}
}
