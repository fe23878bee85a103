package driver_test

import (
	"fmt"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/pgctl"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The primary restarts under load in every way that PostgreSQL has. No interrupted call is executed
// twice, and acknowledged writes are kept.
func TestNoCallIsExecutedTwiceWhenThePrimaryRestarts(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1, Settings: slowCommits})
	all := newCalls(t, c.Primary())
	linger(t, c.Primary())
	dbs, closeAll := openAllModes(t, c)
	primary := c.Primary()
	all.start(t, dbs, 8)
	stop := func(mode pgctl.StopMode) func() {
		return func() { pgtest.OK(t, c.Stop(pgtest.Context(t), primary, mode)) }
	}
	for name, end := range map[string]func(){
		"a backend crashes":   func() { crashBackend(t, primary) },
		"immediate stop":      stop(pgctl.Immediate),
		"fast stop":           stop(pgctl.Fast),
		"the machine crashes": func() { pgtest.OK(t, c.Kill(primary)) },
	} {
		for range tier.Size(1, 2) {
			all.awaitDone(t, 40)
			end()
			if name != "a backend crashes" { // the server recovers by itself
				pgtest.OK(t, c.Start(pgtest.Context(t), primary))
			}
			acked := all.acked.Load()
			harness.Await(t, "calls to succeed again after "+name, func() bool { return all.acked.Load() > acked })
		}
	}
	all.awaitDone(t, 100)
	all.stop()
	closeAll()
	onlyKinds(t, all.audit(t, "restarts", primary), "ok", "outcome unknown", "not committed", "session lost")
}

// crashBackend kills one backend of a client. The server then ends all sessions and recovers.
// crashBackend returns when the server accepts connections again.
func crashBackend(t testing.TB, n *pgtest.Node) {
	t.Helper()
	ctx := pgtest.Context(t)
	witness := n.Conn(t)
	pid := harness.ValueOf[int](t, ctx, n, `SELECT max(pid) FROM pg_stat_activity
		WHERE backend_type = 'client backend' AND application_name <> 'pgtest'`)
	// The error is ignored, since this session is ended too.
	_ = n.Exec(ctx, fmt.Sprintf("COPY (SELECT 1) TO PROGRAM 'kill -9 %d'", pid))
	harness.Await(t, "the server to end all sessions", func() bool { return witness.Ping(ctx) != nil })
	harness.Await(t, "the server to recover", func() bool { return n.Exec(ctx, "SELECT 1") == nil })
}
