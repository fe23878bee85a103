package relay_test

import (
	"math/rand/v2"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// The connection between two relays breaks anywhere: in the header of a frame, in its data, or
// between two frames. The second relay keeps the complete frames and requests the rest again, and
// every byte is right.
func TestNoWALIsLostWhenALinkBreaksWithinFrames(t *testing.T) {
	tier.Nightly(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 1})
	ctx := pgtest.Context(t)
	primary, n2 := c.Primary(), c.Nodes[1]
	near := startRelay(t, primary.Server().Conninfo(""))
	link := harness.StartProxy(t, near.addr())
	far := startRelay(t, conninfoTo(t, link.Addr()))
	streamFrom(ctx, t, n2, far.conninfo("n2"))
	load := startPgbench(t, c)
	cuts := 40
	if testing.Short() {
		cuts = 10
	}
	for range cuts {
		before := link.Stats().Accepted
		link.CutAfter(rand.Int64N(128 << 10))
		fill(ctx, t, primary, 256<<10)
		harness.Await(t, "the cut and a new connection", func() bool { return link.Stats().Accepted > before })
	}
	pgtest.OK(t, link.Heal())
	load.stop()
	awaitSame(ctx, t, primary, n2)
	awaitSamePosition(ctx, t, primary, n2)
	t.Logf("FIGURES %d cuts, %d bytes sent in frames, %+v", cuts, link.Stats().ToClient, near.Status().Metrics.FrameBytes)
}
