package share_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// A load is many clients that read without a pause.
type load struct {
	*crowd
	reads atomic.Int64
}

const (
	loadClients = 64
	// loadTrip is the round trip under a load. A stall is many times as long.
	loadTrip = time.Millisecond
)

// playLoad calls f on a primary and its replicas, while the reads of a load share round trips. If odd is true for the
// number of a read, it takes 10 ms longer.
func playLoad(t *testing.T, replicas int, odd func(n int64) bool, f func(l *load)) {
	t.Helper()
	stage.Play(t, 1+replicas, stage.Rare+"&pool_max_conns=8", func(s *stage.Stage) {
		l := &load{crowd: newCrowd(s)}
		s.SetLatency(loadTrip)
		s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
			reply, known := answerEcho(q)
			if known && !q.Describing && string(q.Args[0].Data) == "true" {
				reply.Delay = 10 * time.Millisecond
			}
			return reply, known
		})
		ctx, stop := context.WithCancel(s.Context())
		var clients sync.WaitGroup
		defer clients.Wait()
		defer stop()
		for range loadClients {
			clients.Go(func() {
				for ctx.Err() == nil {
					if r := l.read(s.Context(), echo, fmt.Sprint(odd(l.reads.Add(1)))); r.err != nil {
						s.Errorf("read = %+v", r)
						return
					}
				}
			})
		}
		s.Pass(100 * loadTrip)
		l.wantShared("at first", 90, 100)
		f(l)
	}, helios.WithLogger(slog.New(slog.DiscardHandler)))
}

// wantShared checks the percentage of reads that share round trips during the next 20 round trips.
func (l *load) wantShared(when string, least, most int64) {
	l.Helper()
	reads, shared := l.reads.Load(), l.Driver.Stats().SharedReads
	l.Pass(20 * loadTrip)
	reads, shared = l.reads.Load()-reads, l.Driver.Stats().SharedReads-shared
	if got := min(100*int64(shared)/max(reads, 1), 100); got < least || got > most {
		l.Errorf("%s, %d of %d reads have shared a round trip, want %d to %d %%", when, shared, reads, least, most)
	}
}

func TestSharingResumesAtOnceAfterAStall(t *testing.T) {
	tier.Quick(t)
	for name, replicas := range map[string]int{"the only replica": 1, "one of two replicas": 2} {
		t.Run(name, func(t *testing.T) {
			playLoad(t, replicas, func(int64) bool { return false }, func(l *load) {
				for i := range 6 {
					l.Node(2).Hang()
					l.Pass(80 * time.Millisecond)
					l.Node(2).Resume()
					l.Pass(10 * loadTrip) // for the reads that were waiting for a connection
					l.wantShared(fmt.Sprint("after stall ", i+1), 90, 100)
				}
			})
		})
	}
}

func TestATextThatIsSlowNowAndThenSoonStopsSharing(t *testing.T) {
	tier.Quick(t)
	for _, every := range []int64{1, 10, 100, 300} {
		t.Run(fmt.Sprint("one read in ", every), func(t *testing.T) {
			var slow atomic.Bool
			playLoad(t, 1, func(n int64) bool { return slow.Load() && n%every == 0 }, func(l *load) {
				slow.Store(true)
				l.Pass(300 * time.Millisecond)
				for range 10 {
					l.wantShared("while it is slow", 0, 0)
				}
				slow.Store(false)
				l.Pass(200 * time.Millisecond)
				l.wantShared("when it is fast again", 90, 100)
			})
		})
	}
}

func TestSharingResumesAtOnceWhenANodeHasMovedAway(t *testing.T) {
	tier.Quick(t)
	playLoad(t, 0, func(int64) bool { return false }, func(l *load) {
		l.SetLatency(40 * loadTrip)
		l.Node(1).Reset()
		l.Pass(2 * time.Second)
		shared := l.Driver.Stats().SharedReads
		l.Pass(time.Second)
		if got := l.Driver.Stats().SharedReads - shared; got < 10*loadClients {
			l.Errorf("at the new distance, %d reads have shared a round trip in a second, want at least %d", got, 10*loadClients)
		}
	})
}
