package relay

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/wal"
)

func TestARelayTakesNoTimelineBeyondItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o := newOrigin(t, n, 1)
		r := runRelay(t, n, nil, o)
		sources := r.sources.Load().configs
		must.OK(t, r.SetSourceUpTo(sources, 1))
		fork := o.write(10_000)
		await(t, "the WAL of timeline 1", func() bool { return r.buffer.Head() == fork })
		o.promote(2, fork)
		end := o.write(10_000)
		time.Sleep(10 * time.Second)
		if got, want := r.replicator.Position(), (wal.Position{Timeline: 1, LSN: fork}); got != want {
			t.Errorf("the relay is at %s, want still %s", got, want)
		}
		must.OK(t, r.SetSourceUpTo(sources, 2))
		await(t, "the WAL of timeline 2", func() bool { return r.replicator.Position() == wal.Position{Timeline: 2, LSN: end} })
	})
}
