package relay_test

import (
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal/relay"
)

// The relay confirms a commit to the primary when k of its standbys have flushed it, and not
// before.
func TestACommitReturnsWhenEnoughStandbysHaveFlushedIt(t *testing.T) {
	tier.CI(t)
	for policy, of := range map[string]struct{ enough, standbys int }{
		"ANY 1 (n2, n3)":     {1, 2},
		"ANY 2 (n2, n3, n4)": {2, 3},
		"ANY 3 (*)":          {3, 3},
	} {
		if testing.Short() && of.enough == 3 {
			continue
		}
		t.Run(policy, func(t *testing.T) {
			c, enough := newSyncCluster(t, of.standbys), of.enough
			ctx := pgtest.Context(t)
			primary, standbys := c.Primary(), c.Replicas()
			r := startRelay(t, primary.Server().Conninfo(""), acknowledging(t, policy))
			for _, s := range standbys {
				streamFrom(ctx, t, s, r.conninfo(s.Name))
				awaitConfirmed(ctx, t, r.Relay, primary, s.Name)
			}
			beginCommit(t, primary, "on", 1).returns()

			// If one standby less than necessary is running, commits wait.
			for _, s := range standbys[enough-1:] {
				pgtest.OK(t, c.Freeze(s))
			}
			second := beginCommit(t, primary, "on", 2)
			waits(t, r, second)
			local := beginCommit(t, primary, "local", 3)
			local.returns()
			pgtest.OK(t, c.Thaw(standbys[enough-1]))
			second.returns()
			beginCommit(t, primary, "on", 4).returns()
			for _, s := range standbys[enough:] {
				pgtest.OK(t, c.Thaw(s))
			}
			awaitSame(ctx, t, primary, standbys...)
		})
	}
}

// A second relay is behind the first one. Each standby behind either relay counts for the quorum.
// The second relay itself does not count, whatever it acknowledges.
func TestEachStandbyBehindTwoRelaysCounts(t *testing.T) {
	tier.CI(t)
	c := newSyncCluster(t, 3)
	ctx := pgtest.Context(t)
	primary, n2, n3, n4 := c.Primary(), c.Nodes[1], c.Nodes[2], c.Nodes[3]
	near := startRelay(t, primary.Server().Conninfo(""), acknowledging(t, "ANY 2 (*)"))
	far := startRelay(t, near.conninfo(""), func(cfg *relay.Config) {
		cfg.Name, cfg.SpoolDir = "far", t.TempDir()
		cfg.Acknowledge = relay.Policy{Mode: relay.ConfirmReceipt} // makes this relay acknowledge the WAL that its spool has flushed
	})
	streamFrom(ctx, t, n2, near.conninfo("n2"))
	streamFrom(ctx, t, n3, far.conninfo("n3"))
	streamFrom(ctx, t, n4, far.conninfo("n4"))
	awaitConfirmed(ctx, t, near.Relay, primary, "n2", "n3", "n4", "far")

	pgtest.OK(t, c.Freeze(n2))
	beginCommit(t, primary, "on", 1).returns() // n3 and n4 confirm the commit
	pgtest.OK(t, c.Freeze(n3))
	first := beginCommit(t, primary, "on", 2)
	waits(t, near, first) // only n4 confirms the commit; the far relay does not count
	pgtest.OK(t, c.Thaw(n2))
	first.returns()
	pgtest.OK(t, c.Freeze(n4))
	second := beginCommit(t, primary, "on", 3)
	waits(t, near, second) // only n2 confirms the commit
	pgtest.OK(t, c.Thaw(n3))
	second.returns()
	pgtest.OK(t, c.Thaw(n4))
	awaitSame(ctx, t, primary, n2, n3, n4)
}

// Two connections with the same name count as one standby. Case does not matter, as in PostgreSQL's
// comparison of application_name.
func TestANameThatIsConnectedTwiceCountsOnce(t *testing.T) {
	tier.CI(t)
	c := newSyncCluster(t, 0)
	ctx := pgtest.Context(t)
	primary := c.Primary()
	near := startRelay(t, primary.Server().Conninfo(""), acknowledging(t, "ANY 2 (s1, s2)"))
	far := startRelay(t, near.conninfo(""), func(cfg *relay.Config) { cfg.Name = "far" })
	for _, at := range []struct {
		relay *relayUnderTest
		name  string
	}{{near, "s1"}, {near, "S1"}, {far, "s1"}, {far, "S1"}} {
		startFakeStandby(t, at.relay.conninfo(at.name)).confirm(true, true, true)
	}
	twice := beginCommit(t, primary, "on", 1)
	at := harness.WrittenOn(ctx, t, primary)
	harness.Await(t, "the connections of s1 to confirm the commit", func() bool {
		have := 0
		for _, s := range near.Status().Subscribers {
			if s.Name != "far" && s.Confirmed.Flush >= at {
				have++
			}
		}
		return have >= 3 // the far relay may report s1 and S1 as one subscriber
	})
	waits(t, near, twice)
	startFakeStandby(t, far.conninfo("s2")).confirm(true, true, true)
	twice.returns()
}

// Each level of synchronous_commit waits until the standby has written, flushed or replayed the
// commit.
func TestLevelsOfSynchronousCommitPassThroughTheRelay(t *testing.T) {
	tier.CI(t)
	c := newSyncCluster(t, 1)
	ctx := pgtest.Context(t)
	primary, n2 := c.Primary(), c.Nodes[1]
	r := startRelay(t, primary.Server().Conninfo(""), acknowledging(t, "ANY 1 (s1)"))
	s := startFakeStandby(t, r.conninfo("s1"))
	s.confirm(true, true, true) // PostgreSQL ignores a standby that has never flushed
	awaitConfirmed(ctx, t, r.Relay, primary, "s1")
	s.confirm(false, false, false)
	levels := []string{"remote_write", "on", "remote_apply"}
	pending := make([]*commit, len(levels))
	for n, level := range levels {
		pending[n] = beginCommit(t, primary, level, n)
	}
	for n := range levels {
		waits(t, r, pending[n:]...)
		s.confirm(true, n >= 1, n >= 2)
		pending[n].returns()
	}
	s.leave()

	// Now with a real standby whose replay is paused.
	r.halt()
	r.cfg.Acknowledge = relay.Policy{Mode: relay.ConfirmQuorum, K: 1, Names: []string{"n2"}}
	r.start()
	streamFrom(ctx, t, n2, r.conninfo("n2"))
	beginCommit(t, primary, "remote_apply", 4).returns()
	pgtest.OK(t, n2.Exec(ctx, "SELECT pg_wal_replay_pause()"))
	beginCommit(t, primary, "on", 5).returns()
	applied := beginCommit(t, primary, "remote_apply", 6)
	waits(t, r, applied)
	pgtest.OK(t, n2.Exec(ctx, "SELECT pg_wal_replay_resume()"))
	applied.returns()
	seen := harness.ValueOf[int](t, ctx, n2, "SELECT count(*) FROM t WHERE n = 6")
	if seen != 1 {
		t.Errorf("the standby shows %d rows of a commit that it has replayed, want 1", seen)
	}
}
