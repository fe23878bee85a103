package relay_test

import (
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/relay/walfile"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

// A relay without a spool keeps WAL in memory only. With a policy that ignores the standbys, it
// reports no flush position to the primary, and releases no commit.
func TestARelayWithoutASpoolAcknowledgesNoFlush(t *testing.T) {
	tier.CI(t)
	c := newSyncCluster(t, 1)
	ctx := pgtest.Context(t)
	primary, n2 := c.Primary(), c.Nodes[1]
	for n, policy := range []string{"none", "receipt"} {
		r := startRelay(t, primary.Server().Conninfo(""), acknowledging(t, policy))
		streamFrom(ctx, t, n2, r.conninfo("n2"))
		on := beginCommit(t, primary, "on", n)
		written := beginCommit(t, primary, "remote_write", n) // waits too, because PostgreSQL ignores a standby that never flushes
		awaitConfirmed(ctx, t, r.Relay, primary, "n2")        // the standby has flushed the commits, but these policies ignore its confirmation
		waits(t, r, on, written)
		known := positionsOf(ctx, t, primary, syncName)
		if known.Flush.Valid || known.Replay.Valid {
			t.Errorf("policy %s: the primary has flush position %q and replay position %q, want neither", policy, known.Flush.String, known.Replay.String)
		}
		if want := policy == "receipt"; known.Write.Valid != want {
			t.Errorf("policy %s: the primary has a write position: %t, want %t", policy, known.Write.Valid, want)
		}
		r.halt()
		// A direct connection of the standby releases the commits.
		streamFrom(ctx, t, n2, primary.Server().Conninfo(syncName))
		on.returns()
		written.returns()
	}
}

// A relay with a spool acknowledges exactly the WAL that the spool has flushed.
func TestARelayAcknowledgesWhatItsSpoolHasFlushed(t *testing.T) {
	tier.CI(t)
	c := newSyncCluster(t, 0)
	ctx := pgtest.Context(t)
	primary, dir := c.Primary(), t.TempDir()
	r := startRelay(t, primary.Server().Conninfo(""), acknowledging(t, "receipt"), func(cfg *relay.Config) { cfg.SpoolDir = dir })
	spooled := inSpool(t, r, dir)
	for n := range 50 {
		beginCommit(t, primary, "on", n).returns()
		if known := positionsOf(ctx, t, primary, syncName); known.Flush.Valid {
			at, err := wal.ParseLSN(known.Flush.String)
			pgtest.OK(t, err)
			if !spooled(at) {
				t.Fatalf("the relay reported the flush position %s, but the spool ends before it", at)
			}
		}
	}
	known := positionsOf(ctx, t, primary, syncName)
	if !known.Flush.Valid || known.Replay.Valid {
		t.Errorf("the primary has flush position %q and replay position %q, want only the first", known.Flush.String, known.Replay.String)
	}
}

// inSpool returns a function that reports whether the spool in dir has the WAL up to a position.
func inSpool(t testing.TB, r *relayUnderTest, dir string) func(wal.LSN) bool {
	t.Helper()
	harness.Await(t, "the relay to connect to its source", func() bool { return r.Status().Connected })
	system, err := strconv.ParseUint(r.Status().System, 10, 64)
	pgtest.OK(t, err)
	return func(at wal.LSN) bool {
		files := walfile.OpenDir(dir, 16<<20, system)
		defer files.Close()
		var last [1]byte
		n, err := files.ReadAt(last[:], at-1, r.Status().Timeline)
		return n == 1 && err == nil
	}
}

// The gate decides which positions the relay reports to the primary, and when. Commits beyond the
// reported positions wait.
func TestTheGateDelaysAcknowledgements(t *testing.T) {
	tier.CI(t)
	c := newSyncCluster(t, 1)
	ctx := pgtest.Context(t)
	primary, n2 := c.Primary(), c.Nodes[1]
	var closed atomic.Bool
	var held atomic.Pointer[relay.Confirmation]
	r := startRelay(t, primary.Server().Conninfo(""), acknowledging(t, "ANY 1 (*)"), func(cfg *relay.Config) {
		cfg.Gate = func(q relay.Question) relay.Confirmation {
			if !closed.Load() {
				held.Store(&q.Confirmed)
			}
			return *held.Load()
		}
	})
	streamFrom(ctx, t, n2, r.conninfo("n2"))
	beginCommit(t, primary, "on", 1).returns()
	closed.Store(true)
	second := beginCommit(t, primary, "on", 2)
	awaitConfirmed(ctx, t, r.Relay, primary, "n2")
	waits(t, r, second)
	closed.Store(false)
	r.Release()
	second.returns()
}
