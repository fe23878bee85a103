package relay_test

import (
	"context"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
)

// tool returns a command of the PostgreSQL installation that the servers run from.
func tool(ctx context.Context, t testing.TB, name string, args ...string) *exec.Cmd {
	t.Helper()
	return harness.PostgresCommand(ctx, harness.PostgresPrograms(t), name, args...)
}

// run runs a PostgreSQL command, which must succeed, and returns its output.
func run(ctx context.Context, t testing.TB, name string, args ...string) string {
	t.Helper()
	return harness.OutputOf(t, tool(ctx, t, name, args...))
}

// pgbench runs pgbench on the node.
func pgbench(ctx context.Context, t testing.TB, n *pgtest.Node, args ...string) string {
	t.Helper()
	return run(ctx, t, "pgbench", append(args, n.Server().Conninfo("pgbench"))...)
}

// A relayLoad runs pgbench until it is stopped, also after a failover.
type relayLoad struct {
	t       testing.TB
	c       *pgtest.Cluster
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// startPgbench creates pgbench's tables and starts two clients at a limited rate, so that the
// machine is not fully loaded.
func startPgbench(t testing.TB, c *pgtest.Cluster) *relayLoad {
	t.Helper()
	pgbench(pgtest.Context(t), t, c.Primary(), "-i", "-q")
	return resumePgbench(t, c)
}

// resumePgbench is like startPgbench, but the tables must exist.
func resumePgbench(t testing.TB, c *pgtest.Cluster) *relayLoad {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	l := &relayLoad{t: t, c: c, cancel: cancel}
	t.Cleanup(l.end)
	l.running.Go(func() { l.goOn(ctx) })
	return l
}

func (l *relayLoad) goOn(ctx context.Context) {
	pause := time.NewTicker(50 * time.Millisecond)
	defer pause.Stop()
	for ctx.Err() == nil {
		// pgbench ends when its primary fails. The next run uses the new primary.
		tool(ctx, l.t, "pgbench", "-n", "-c", "2", "-R", "300", "-T", "600", l.c.Primary().Server().Conninfo("pgbench")).Run() // the error is expected
		select {
		case <-pause.C:
		case <-ctx.Done():
		}
	}
}

func (l *relayLoad) end() {
	l.cancel()
	l.running.Wait()
}

// stop ends the load, and returns when the primary has no session of pgbench.
func (l *relayLoad) stop() {
	l.t.Helper()
	l.end()
	pgtest.OK(l.t, l.c.Primary().Await(pgtest.Context(l.t), "SELECT count(*) = 0 FROM pg_stat_activity WHERE application_name = 'pgbench'"))
}

// awaitReplayed returns when the standbys have replayed all that the primary had written at the time of
// the call.
func awaitReplayed(t testing.TB, primary *pgtest.Node, standbys ...*pgtest.Node) {
	t.Helper()
	ctx := pgtest.Context(t)
	written := harness.WrittenOn(ctx, t, primary)
	for _, s := range standbys {
		pgtest.OK(t, s.WaitReplayed(ctx, written))
	}
}

// fill writes at least this many bytes of WAL. Most of it is logical messages, which are cheap for
// the server.
func fill(ctx context.Context, t testing.TB, n *pgtest.Node, bytes int64) {
	t.Helper()
	const message = 32 << 10
	times := 1
	if bytes > 1<<20 {
		times = 8
	}
	pgtest.OK(t, n.Exec(ctx, "CREATE TABLE IF NOT EXISTS filling (id bigint GENERATED ALWAYS AS IDENTITY, t text)"))
	pgtest.OK(t, n.Exec(ctx, `SELECT pg_logical_emit_message(false, 'filling', (
			SELECT repeat(string_agg(md5(i::text || j::text), ''), $2) FROM generate_series(1, $3) j))
		FROM generate_series(1, $1) i`, bytes/message+1, times, message/32/times))
	pgtest.OK(t, n.Exec(ctx, "INSERT INTO filling (t) SELECT md5(i::text) FROM generate_series(1, 500) i"))
}
