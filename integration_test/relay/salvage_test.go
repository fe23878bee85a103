package relay_test

import (
	"path/filepath"
	"syscall"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal/relay"
)

// A server crashes before it has sent all WAL that it wrote. The relay on its machine reads the
// rest from the server's disk, and sends it to the standbys. When the server is back, the standbys
// continue to follow it.
func TestARelaySalvagesUnsentWALOfACrashedServer(t *testing.T) {
	tier.Nightly(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	primary, standby := c.Primary(), c.Nodes[1]
	r := startRelay(t, primary.Server().Conninfo(""), func(cfg *relay.Config) {
		cfg.WALDir = filepath.Join(harness.OwnServer(t, primary).Dir(), "pg_wal")
	})
	streamFrom(ctx, t, standby, r.conninfo("n2"))
	fill(ctx, t, primary, 1<<20)
	awaitReplayed(t, primary, standby)
	awaitSamePosition(ctx, t, primary, standby)

	for round := range 3 {
		sender := harness.ValueOf[int](t, ctx, primary, "SELECT pid FROM pg_stat_replication")
		pgtest.OK(t, syscall.Kill(sender, syscall.SIGSTOP)) // from here on no WAL is sent
		fill(ctx, t, primary, 3<<20)
		pgtest.OK(t, primary.Exec(ctx, "CREATE TABLE IF NOT EXISTS last (n int)"))
		pgtest.OK(t, primary.Exec(ctx, "INSERT INTO last VALUES (1)"))
		written := harness.WrittenOn(ctx, t, primary)
		sent := r.Replicator().Position().LSN
		if sent >= written {
			t.Fatalf("round %d: the relay already has all WAL up to %s, written up to %s", round, sent, written)
		}
		pgtest.OK(t, c.Kill(primary))
		end, err := r.Salvage(ctx)
		pgtest.OK(t, err)
		if end != r.Replicator().Position() || end.LSN < written {
			t.Fatalf("round %d: the relay salvaged WAL up to %s and is at %s, want at least %s", round, end, r.Replicator().Position(), written)
		}
		pgtest.OK(t, standby.WaitReplayed(ctx, written))
		rows := harness.ValueOf[int](t, ctx, standby, "SELECT count(*) FROM last")
		if rows != round+1 {
			t.Errorf("round %d: the standby has %d of the rows that were written last, want %d", round, rows, round+1)
		}
		pgtest.OK(t, c.Start(ctx, primary))
		fill(ctx, t, primary, 1<<20)
		awaitSame(ctx, t, primary, standby)
		awaitSamePosition(ctx, t, primary, standby)
	}
}
