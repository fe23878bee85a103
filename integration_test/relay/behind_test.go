package relay_test

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

// muchWAL is the amount of WAL written while a standby is down. It is many times the size of the
// relay's buffer.
func muchWAL() int64 {
	if testing.Short() {
		return 16 << 20
	}
	return 56 << 20
}

// A standby was down or frozen for so long that the relay's buffer has dropped the WAL that the
// standby needs. The relay gets this WAL from its source, also through another relay. If the source
// has removed the WAL, the relay reads it from the pg_wal directory of a server on its machine, or
// from its spool.
func TestAStandbyBehindTheBufferIsServed(t *testing.T) {
	tier.Nightly(t)
	for name, tt := range map[string]struct {
		edit    func(t *testing.T, c *pgtest.Cluster, cfg *relay.Config)
		removed bool // true if the source has removed the WAL
		frozen  bool // true if the standby is frozen, false if it is stopped
	}{
		"from the source": {func(*testing.T, *pgtest.Cluster, *relay.Config) {}, false, true},
		"from a directory of WAL": {func(t *testing.T, c *pgtest.Cluster, cfg *relay.Config) {
			cfg.WALDir = filepath.Join(harness.OwnServer(t, c.Nodes[2]).Dir(), "pg_wal")
		}, true, false},
		"from the spool": {func(t *testing.T, _ *pgtest.Cluster, cfg *relay.Config) {
			cfg.SpoolDir, cfg.Keep = t.TempDir(), 1<<30
			cfg.Acknowledge = relay.Policy{Mode: relay.ConfirmReceipt} // makes the relay report what it has flushed
		}, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := pgtest.New(t, pgtest.Options{Replicas: 2}) // n3 streams from the primary and keeps its WAL
			ctx := pgtest.Context(t)
			primary, n2 := c.Primary(), c.Nodes[1]
			near := startRelay(t, primary.Server().Conninfo(""), smallBuffer, func(cfg *relay.Config) { tt.edit(t, c, cfg) })
			far := startRelay(t, near.conninfo(""), smallBuffer)
			away, back := func() error { return c.Stop(ctx, n2, pgctl.Fast) }, func() error { return c.Start(ctx, n2) }
			if tt.frozen {
				away, back = func() error { return c.Freeze(n2) }, func() error { return c.Thaw(n2) }
			}
			leaveBehind(ctx, t, c, near, far, away, tt.removed)
			pgtest.OK(t, back())
			awaitSame(ctx, t, primary, n2)
			awaitSamePosition(ctx, t, primary, n2)
			t.Logf("FIGURES %+v", far.Status().Metrics.Subscribers)
		})
	}
}

// If no source has the WAL any more, the standby receives PostgreSQL's error.
func TestAStandbyIsRefusedRemovedWAL(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	near := startRelay(t, c.Primary().Server().Conninfo(""), smallBuffer)
	far := startRelay(t, near.conninfo(""), smallBuffer)
	leaveBehind(ctx, t, c, near, far, func() error { return c.Stop(ctx, c.Nodes[1], pgctl.Fast) }, true)
	pgtest.OK(t, c.Start(ctx, c.Nodes[1]))
	awaitLog(t, c.Nodes[1], "could not receive data from WAL stream: ERROR:  requested WAL segment 0000000100000000", "has already been removed")
}

// While a relay was cut off, its source has removed the WAL that the relay needs next. The relay
// starts again with newer WAL. Standbys that need the removed WAL receive PostgreSQL's error. All
// other standbys stream.
func TestARelayStartsAgainAfterItsSourceRemovedWAL(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	ctx := pgtest.Context(t)
	primary, n2, n3 := c.Primary(), c.Nodes[1], c.Nodes[2]
	near := startRelay(t, primary.Server().Conninfo(""))
	link := harness.StartProxy(t, near.addr())
	far := startRelay(t, conninfoTo(t, link.Addr()), smallBuffer, func(cfg *relay.Config) { cfg.SpoolDir = t.TempDir() })
	streamFrom(ctx, t, n2, far.conninfo("n2"))
	fill(ctx, t, primary, 1<<20)
	awaitReplayed(t, primary, n2, n3)
	stood := harness.WrittenOn(ctx, t, primary)

	link.Refuse()
	link.Cut()
	near.halt()
	fill(ctx, t, primary, 20<<20)
	removeWAL(ctx, t, c, stood)
	near.start() // after the restart the relay's buffer is empty
	pgtest.OK(t, link.Heal())
	awaitLog(t, n2, "requested WAL segment 0000000100000000", "has already been removed")
	streamFrom(ctx, t, n3, far.conninfo("n3"))
	fill(ctx, t, primary, 1<<20)
	awaitSame(ctx, t, primary, n3)
	awaitSamePosition(ctx, t, primary, n3)
}

func smallBuffer(cfg *relay.Config) { cfg.BufferSize = relay.MinBufferSize }

// leaveBehind makes n2 stream from the far relay. Then it calls the function away, which stops or
// freezes n2, and writes until the buffers of both relays begin after n2's position. If removed is
// true, it also makes the primary remove the WAL that n2 needs.
func leaveBehind(ctx context.Context, t *testing.T, c *pgtest.Cluster, near, far *relayUnderTest, away func() error, removed bool) {
	t.Helper()
	primary, n2 := c.Primary(), c.Nodes[1]
	streamFrom(ctx, t, n2, far.conninfo("n2"))
	fill(ctx, t, primary, 1<<20)
	awaitReplayed(t, primary, n2)
	stood := harness.WrittenOn(ctx, t, primary)
	pgtest.OK(t, away())
	fill(ctx, t, primary, muchWAL())
	if removed {
		removeWAL(ctx, t, c, stood, near, far)
	}
	written := harness.WrittenOn(ctx, t, primary)
	harness.Await(t, "the relays to have all WAL", func() bool { return far.Status().Head >= written })
	for _, r := range []*relayUnderTest{near, far} {
		if tail := r.Status().Tail; tail <= stood {
			t.Fatalf("the relay's buffer begins at %s, want it after the standby's position %s", tail, stood)
		}
	}
}

// removeWAL waits until the relays have all WAL, on disk if they have a spool. Then it makes the
// primary remove the segment that contains the position in stood, and keep all later WAL.
func removeWAL(ctx context.Context, t *testing.T, c *pgtest.Cluster, stood wal.LSN, relays ...*relayUnderTest) {
	t.Helper()
	primary := c.Primary()
	pgtest.OK(t, primary.Exec(ctx, "SELECT pg_switch_wal()"))
	pgtest.OK(t, primary.Exec(ctx, "CREATE TABLE after_the_switch ()"))
	written := harness.WrittenOn(ctx, t, primary)
	harness.Await(t, "the relays to have all WAL", func() bool {
		return !slices.ContainsFunc(relays, func(r *relayUnderTest) bool {
			s := r.Status()
			return s.Head < written || (r.cfg.SpoolDir != "" && s.Confirmed.Flush < written)
		})
	})
	pgtest.OK(t, c.Configure(ctx, primary, map[string]string{"wal_keep_size": "0", "min_wal_size": "32MB"}))
	for _, n := range c.Nodes[2:] {
		pgtest.OK(t, n.WaitReplayed(ctx, written))
	}
	harness.Await(t, "the primary to remove its WAL", func() bool {
		pgtest.OK(t, primary.Exec(ctx, "CHECKPOINT"))
		return hasRemoved(ctx, t, primary, stood)
	})
	pgtest.OK(t, c.Configure(ctx, primary, map[string]string{"wal_keep_size": "256MB"}))
}

// hasRemoved reports whether a node has removed the segment that contains a position.
func hasRemoved(ctx context.Context, t testing.TB, n *pgtest.Node, at wal.LSN) bool {
	t.Helper()
	return harness.ValueOf[bool](t, ctx, n, "SELECT min(name) > pg_walfile_name($1::text::pg_lsn) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'", at.String())
}

// awaitLog returns when the node's log has a line with all these texts.
func awaitLog(t testing.TB, n *pgtest.Node, words ...string) {
	t.Helper()
	harness.Await(t, n.Name+" to log "+strings.Join(words, " … "), func() bool {
		text, err := n.Server().Log()
		pgtest.OK(t, err)
		for line := range strings.Lines(text) {
			if harness.ContainsAll(line, words...) {
				return true
			}
		}
		return false
	})
}
