package relay_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal/relay"
)

// A walsender keeps its server running until the standby has confirmed all WAL. A relay that
// reports less than it has must not prevent the primary's shutdown.
func TestThePrimaryStopsWithoutAcknowledgements(t *testing.T) {
	tier.Nightly(t)
	for name, configure := range map[string]func(*relay.Config){
		"nothing is ever acknowledged": acknowledging(t, "none"),
		"receipt in memory":            acknowledging(t, "receipt"),
		"receipt on disk":              acknowledging(t, "receipt"),
		"a quorum of frozen standbys":  acknowledging(t, "ANY 1 (n2)"),
		"a quorum of unknown standbys": acknowledging(t, "ANY 1 (n7)"),
		"a quorum that never flushes":  acknowledging(t, "ANY 1 (s1)"),
		"a gate that confirms nothing": acknowledging(t, "receipt"),
	} {
		if testing.Short() && !slices.Contains([]string{"nothing is ever acknowledged", "receipt in memory", "a quorum of frozen standbys"}, name) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			c := newSyncCluster(t, 1)
			ctx := pgtest.Context(t)
			primary := c.Primary()
			r := startRelay(t, primary.Server().Conninfo(""), configure, func(cfg *relay.Config) {
				cfg.ShutdownGrace = time.Second
				switch name {
				case "receipt on disk":
					cfg.SpoolDir = t.TempDir()
				case "a gate that confirms nothing":
					cfg.Gate = func(relay.Question) relay.Confirmation { return relay.Confirmation{} }
				}
			})
			for _, s := range c.Replicas() {
				streamFrom(ctx, t, s, r.conninfo(s.Name))
			}
			awaitConfirmed(ctx, t, r.Relay, primary, "n2")
			startFakeStandby(t, r.conninfo("s1")).confirm(true, false, false)
			for _, s := range c.Replicas() {
				pgtest.OK(t, c.Freeze(s))
			}
			pgtest.OK(t, primary.Exec(ctx, "INSERT INTO t SELECT generate_series(1, 1000)"))
			began := time.Now()
			stopInOrder(t, c, primary)
			t.Logf("FIGURES the primary stopped after %v", time.Since(began).Round(time.Millisecond))

			// No WAL is lost: the standbys receive the last WAL of the primary after its restart.
			for _, s := range c.Replicas() {
				pgtest.OK(t, c.Thaw(s))
			}
			pgtest.OK(t, c.Start(ctx, primary))
			awaitSame(ctx, t, primary, c.Replicas()...)
		})
	}
}

// stopInOrder stops a node with a fast shutdown, which must end within 30 s.
func stopInOrder(t testing.TB, c *pgtest.Cluster, n *pgtest.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeoutCause(t.Context(), 30*time.Second, errors.New("the shutdown took longer than 30s"))
	defer cancel()
	pgtest.OK(t, c.Stop(ctx, n, pgctl.Fast))
}

// A clean shutdown of the primary waits until the quorum of standbys has confirmed all WAL.
func TestACleanShutdownWaitsForTheQuorum(t *testing.T) {
	tier.CI(t)
	c := newSyncCluster(t, 1)
	ctx := pgtest.Context(t)
	primary, n2 := c.Primary(), c.Nodes[1]
	r := startRelay(t, primary.Server().Conninfo(""), acknowledging(t, "ANY 1 (n2)"), func(cfg *relay.Config) {
		cfg.ShutdownGrace = time.Minute // longer than the test may take
	})
	streamFrom(ctx, t, n2, r.conninfo("n2"))
	awaitConfirmed(ctx, t, r.Relay, primary, "n2")
	pgtest.OK(t, c.Freeze(n2))
	pgtest.OK(t, primary.Exec(ctx, "INSERT INTO t SELECT generate_series(1, 1000)"))
	before := harness.WrittenOn(ctx, t, primary)
	stopping := make(chan error, 1)
	go func() { stopping <- c.Stop(ctx, primary, pgctl.Fast) }()
	harness.Await(t, "the relay to receive the primary's last checkpoint", func() bool {
		log, err := primary.Server().Log()
		pgtest.OK(t, err)
		return strings.Contains(log, "LOG:  shutting down") && r.Status().Head > before
	})
	select {
	case err := <-stopping:
		t.Errorf("the primary stopped before its standby had all WAL, with error %v", err)
	default:
	}
	pgtest.OK(t, c.Thaw(n2))
	pgtest.OK(t, <-stopping)
	if s, _ := subscriber(r.Relay, "n2"); s.Confirmed.Flush != r.Status().Head {
		t.Errorf("after the primary had stopped, its standby had confirmed %s, want %s, all that the primary wrote", s.Confirmed.Flush, r.Status().Head)
	}
}
