package companion_test

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/server/client"
)

// A primaryHistory records the primary of each epoch as the companions' bulletins name it.
type primaryHistory struct {
	running sync.WaitGroup

	mu      sync.Mutex
	byEpoch map[uint64]map[string]bool // guarded by mu; names of the primaries by epoch
}

// listen records the bulletins of a companion until ctx ends.
func (h *primaryHistory) listen(ctx context.Context, t testing.TB, n *companions.Node) {
	listener, err := client.New([]string{n.Companion}, client.Options{Dial: n.Dial, TLS: n.TLS()})
	pgtest.OK(t, err)
	h.running.Go(func() {
		defer listener.Close()
		for b := range listener.Watch(ctx) {
			if b != nil && b.Primary != "" {
				h.note(b.Epoch, b.Primary)
			}
		}
	})
}

func (h *primaryHistory) note(epoch uint64, primary string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byEpoch[epoch] == nil {
		h.byEpoch[epoch] = map[string]bool{}
	}
	h.byEpoch[epoch][primary] = true
}

// compare adds the primaries that the companions' logs name. It fails the test if an epoch had more
// than one primary.
func (h *primaryHistory) compare(t testing.TB, c *companions.Cluster) {
	t.Helper()
	for _, n := range c.Nodes {
		asked := operator(t, n)
		history, err := asked.History(pgtest.Context(t), 100)
		pgtest.OK(t, err)
		last := uint64(0)
		for _, transition := range history.Transitions {
			if uint64(transition.Epoch) <= last {
				t.Errorf("%s: its log has epoch %d after epoch %d", n.Name, transition.Epoch, last)
			}
			last = uint64(transition.Epoch)
			if transition.Timeline != 0 {
				h.note(last, transition.To)
			}
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for epoch, primaries := range h.byEpoch {
		if len(primaries) != 1 {
			t.Errorf("epoch %d had the primaries %v, want one", epoch, primaries)
		}
	}
}

// operator returns a client of the companions of these nodes.
func operator(t testing.TB, nodes ...*companions.Node) *client.Client {
	t.Helper()
	asked, err := client.New(companionAddrs(nodes), client.Options{Dial: nodes[0].Dial, TLS: nodes[0].TLS()})
	pgtest.OK(t, err)
	t.Cleanup(asked.Close)
	return asked
}

// epochOf returns the current primary and epoch as a text.
func epochOf(t testing.TB, c *companions.Cluster) string {
	t.Helper()
	b := awaitBulletin(t, c, "there is a primary", companions.NewPrimary(""))
	return fmt.Sprintf("%s in epoch %d", b.Primary, b.Epoch)
}

// wantEpoch fails the test if the result of epochOf has changed.
func wantEpoch(t testing.TB, c *companions.Cluster, before string) {
	t.Helper()
	if now := epochOf(t, c); now != before {
		t.Errorf("the primary is %s, want still %s", now, before)
	}
}
