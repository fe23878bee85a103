package relay_test

import (
	"net"
	"strings"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// While a relay was cut off, its source has removed the WAL that the relay needs next. The relay
// continues with the WAL that the source still has. Standbys can use it if they have received the
// missing part from another server.
func TestARelayContinuesAfterRemovedWAL(t *testing.T) {
	tier.CI(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1}) // n2 streams from the primary
	ctx := pgtest.Context(t)
	primary, n2 := c.Primary(), c.Nodes[1]
	// The slot keeps the WAL that n2 has not received.
	pgtest.OK(t, primary.Exec(ctx, "SELECT pg_create_physical_replication_slot('n2', true)"))
	pgtest.OK(t, c.Configure(ctx, n2, map[string]string{"primary_slot_name": "n2"}))
	pgtest.OK(t, c.WaitCaughtUp(ctx))
	link := harness.StartProxy(t, primary.DirectAddr())
	r := startRelay(t, through(t, primary, link))
	harness.Await(t, "the relay to have all WAL", func() bool { return r.Status().Head >= harness.WrittenOn(ctx, t, primary) })
	link.Refuse()
	link.Reset()
	stood := r.Status().Head
	pgtest.OK(t, c.Configure(ctx, primary, map[string]string{"wal_keep_size": "0", "max_wal_size": "32MB", "min_wal_size": "32MB"}))
	harness.Await(t, "the primary to remove the WAL that the relay needs next", func() bool {
		fill(ctx, t, primary, 8<<20)
		pgtest.OK(t, c.WaitCaughtUp(ctx))
		pgtest.OK(t, primary.Exec(ctx, "CHECKPOINT"))
		return hasRemoved(ctx, t, primary, stood)
	})
	pgtest.OK(t, link.Heal())
	streamFrom(ctx, t, n2, r.conninfo("n2"))
	fill(ctx, t, primary, 1<<20)
	awaitSame(ctx, t, primary, n2)
	if tail := r.Status().Tail; tail <= stood {
		t.Errorf("the relay's buffer begins at %s, want it after %s, where the removed WAL began", tail, stood)
	}
	harness.Await(t, "n2 to stream through the relay", func() bool { return len(r.Status().Subscribers) == 1 })
}

// through() returns the node's connection string with the proxy's port.
func through(t testing.TB, n *pgtest.Node, link *pgtest.Proxy) string {
	t.Helper()
	_, port, err := net.SplitHostPort(n.DirectAddr())
	pgtest.OK(t, err)
	_, proxied, err := net.SplitHostPort(link.Addr())
	pgtest.OK(t, err)
	return strings.Replace(n.Server().Conninfo(""), "port="+port, "port="+proxied, 1)
}
