package relay_test

import (
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A standby has the relay and the primary in its primary_conninfo. When the relay fails, libpq
// connects to the next host, the primary.
//
// When the relay is back, the standby stays connected to the primary. It returns to the relay, the
// first host, only when this connection ends or when its primary_conninfo changes. A reload with
// the same primary_conninfo does not end the connection.
func TestAStandbyStreamsFromThePrimaryWhileItsRelayIsDown(t *testing.T) {
	tier.Nightly(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	primary, n2 := c.Primary(), c.Nodes[1]
	r := startRelayProcess(t, "r", primary.Server().Conninfo("r"))
	awaitListening(t, r.settings.Listen)
	streamFrom(ctx, t, n2, relayOrNode(t, r.port, primary, c, "n2"))
	load := startPgbench(t, c)
	direct := func(yes bool) {
		t.Helper()
		pgtest.OK(t, primary.Await(pgtest.Context(t), `SELECT (count(*) > 0) = $1 FROM pg_stat_replication
			WHERE application_name = 'n2' AND state = 'streaming'`, yes))
	}
	for round, back := range []string{"connection ends", "conninfo changes", "connection ends"} {
		direct(false)
		awaitReplayed(t, primary, n2)
		gone := time.Now()
		if round%2 == 0 {
			r.kill()
		} else {
			r.stop()
		}
		direct(true)
		took := time.Since(gone)
		t.Logf("FIGURES from the relay's end to streaming from the primary: %v", took)
		awaitReplayed(t, primary, n2)
		r.start()
		awaitListening(t, r.settings.Listen)
		returned := time.Now()
		if back == "connection ends" {
			harness.ValueOf[bool](t, ctx, primary, "SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE application_name = 'n2'")
		} else {
			pgtest.OK(t, c.Configure(ctx, n2, nil))
			direct(true) // a reload without a change does not end the connection
			streamFrom(ctx, t, n2, relayOrNode(t, r.port, primary, c, "n2")+" connect_timeout=10")
		}
		direct(false)
		awaitReplayed(t, primary, n2)
		t.Logf("FIGURES streaming from the relay again after the %s: %v", back, time.Since(returned))
	}
	load.stop()
	awaitSame(ctx, t, primary, n2)
}
