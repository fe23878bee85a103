package engine_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/stage"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

// A faultyStage is a stage with random faults.
type faultyStage struct {
	*stage.Stage
	random     *rand.Rand
	promotions atomic.Int64 // incremented at the beginning and at the end of each failover
}

// injectFault causes one random fault.
func (s *faultyStage) injectFault() {
	node := s.Node(1 + s.random.IntN(len(s.Nodes())))
	switch s.random.IntN(9) {
	case 0:
		node.Reset()
	case 1:
		node.Terminate()
	case 2:
		node.Inject("~^INSERT", 1, stage.Cut)
	case 3:
		node.Inject("COMMIT", 1, stage.Cut)
	case 4:
		node.Inject("~^SELECT", 1, stage.Cut)
	case 5:
		node.StopReplay()
	case 6:
		node.FollowImmediately()
	case 7:
		node.BlackHole()
		time.Sleep(time.Duration(s.random.IntN(400)) * time.Millisecond)
		node.Heal()
	case 8:
		s.failOver()
	}
}

// failOver kills the primary and promotes another node. The old primary restarts as its replica.
func (s *faultyStage) failOver() {
	old := s.Primary()
	next := s.Nodes()[s.random.IntN(len(s.Nodes()))]
	if next == old {
		return
	}
	s.promotions.Add(1)
	old.Kill()
	time.Sleep(time.Duration(s.random.IntN(300)) * time.Millisecond)
	s.Promote(next)
	for _, node := range s.Nodes() {
		if node != next {
			node.Follow(next)
		}
	}
	s.promotions.Add(1)
	time.Sleep(time.Second)
}

// results records the outcomes of writes that the driver has returned to clients.
type results struct {
	mu                 sync.Mutex
	committed, unknown map[string]bool // texts of the statements with this outcome
}

// write executes text and records its outcome. It reports whether the write succeeded.
func (r *results) write(ctx context.Context, s *stage.Stage, text string) bool {
	_, err := s.DB.ExecContext(ctx, text)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil:
		r.committed[text] = true
	case errors.Is(err, helios.ErrOutcomeUnknown), errors.Is(err, helios.ErrWriteLost):
		r.unknown[text] = true
	case !helios.SafeToRetry(err):
		s.Errorf("%s: %v is not safe to retry, but the outcome is not reported as unknown", text, err)
	}
	return err == nil
}

// check compares the recorded outcomes with the statements that nodes have executed.
func (r *results) check(s *stage.Stage) {
	times := map[string]int{}
	for _, e := range s.Log() {
		if strings.HasPrefix(e.SQL, "INSERT") && e.Error == "" {
			times[e.SQL]++
		}
	}
	for text, n := range times {
		if n > 1 {
			s.Errorf("%s was executed %d times", text, n)
		}
		if !r.committed[text] && !r.unknown[text] {
			s.Errorf("%s was executed, but the driver reported that it was not", text)
		}
	}
	for text := range r.committed {
		if times[text] == 0 {
			s.Errorf("%s was acknowledged, but never executed", text)
		}
	}
}

func TestRandomFaultsRepeatNoWriteAndCauseNoStaleRead(t *testing.T) {
	t.Parallel() // one of the slowest tests
	for seed := range tier.Size[uint64](1, 3) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			stage.Play(t, 3, "probe_timeout=200ms&pool_max_conns=4", func(st *stage.Stage) {
				s := &faultyStage{Stage: st, random: rand.New(rand.NewPCG(seed, 1))}
				outcomes := &results{committed: map[string]bool{}, unknown: map[string]bool{}}
				var clients sync.WaitGroup
				for client := range 6 {
					clients.Go(func() { s.client(outcomes, client) })
				}
				faultsDone := make(chan struct{})
				go func() {
					defer close(faultsDone)
					for range 40 {
						time.Sleep(time.Duration(50+s.random.IntN(200)) * time.Millisecond)
						s.injectFault()
					}
				}()
				clients.Wait()
				<-faultsDone
				synctest.Wait()
				outcomes.check(st)
				if len(outcomes.committed) < 100 {
					s.Errorf("%d writes were acknowledged, want at least 100: there are too many faults", len(outcomes.committed))
				}
				time.Sleep(tier.Size(10*time.Second, time.Minute))
				for range 40 { // up to 40 faults may still be pending
					if outcomes.write(s.Context(), st, stage.Insert) {
						return
					}
				}
				s.Error("no write succeeds after the last fault")
			})
		})
	}
}

// client writes in a session of its own and checks that its reads see the writes.
func (s *faultyStage) client(outcomes *results, client int) {
	session := helios.NewSession()
	for i := range 60 {
		ctx, cancel := context.WithTimeout(helios.WithSession(s.Context(), session), 3*time.Second)
		before := s.promotions.Load()
		wrote := outcomes.write(ctx, s.Stage, fmt.Sprintf("INSERT INTO t VALUES (%d, %d)", client, i))
		token := session.Token()
		var lsn int64
		err := s.DB.QueryRowContext(ctx, stage.Visible).Scan(&lsn)
		if wrote && err == nil && before == s.promotions.Load() && wal.LSN(lsn) < token.LSN {
			s.Errorf("client %d: a read saw the WAL up to %v, want at least %v", client, wal.LSN(lsn), token.LSN)
		}
		cancel()
		time.Sleep(50 * time.Millisecond)
	}
}
