package engine_test

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/ledger"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
)

// questions returns the number of questions for the position of a commit.
func (s *stage) questions() int {
	n := 0
	for _, e := range s.Log() {
		if strings.HasPrefix(e.SQL, "SELECT pg_catalog.pg_current_wal_flush_lsn()") {
			n++
		}
	}
	return n
}

// burst executes n writes without a session, in less than askInterval.
func (s *stage) burst(n int) {
	s.Helper()
	s.Node(1).SetLatency(askInterval / time.Duration(2*n))
	for range n {
		s.exec(s.Context(), s.db, insert)
	}
}

func TestWritesInQuickSuccessionShareAQuestion(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.burst(10)
		if n := s.questions(); n != 1 {
			s.Errorf("ten writes asked for their position %d times, want once; log:\n%s", n, s.told())
		}
		if got := s.node(s.Context(), s.db); got != "n1" {
			s.Errorf("a read directly after the writes went to %s, want n1", got)
		}
		s.pass(2 * longestRest)
		s.node(s.Context(), s.db) // asks for the position of the last writes
		if got := s.node(s.Context(), s.db); got != "n2" {
			s.Errorf("when n2 had the writes, a read went to %s, want n2", got)
		}
	})
}

func TestAnAnswerCoversEarlierWrites(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.burst(3)
		s.pass(askInterval)
		s.exec(s.Context(), s.db, insert)
		if got := s.node(s.Context(), s.db); got != "n2" {
			s.Errorf("after the position was asked for, a read went to %s, want n2", got)
		}
	})
}

func TestThePositionOfMostWritesIsKnownWithinAMillisecond(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.setLatency(200 * time.Microsecond)
		delays := make([]time.Duration, 100)
		var watchers sync.WaitGroup
		for i := range delays {
			s.exec(s.Context(), s.db, insert)
			written, at := time.Now(), s.Node(1).Position().LSN
			watchers.Go(func() {
				for s.ledger().Shared().Token().LSN < at && time.Since(written) < longestPending {
					<-time.After(50 * time.Microsecond)
				}
				delays[i] = time.Since(written)
			})
		}
		watchers.Wait()
		slices.Sort(delays)
		if median, longest := delays[50], delays[99]; median > time.Millisecond || longest > 3*time.Millisecond {
			s.Errorf("positions were known after %v (median) and %v (maximum), want at most 1ms and 3ms", median, longest)
		}
		if n := s.questions(); n > 22 {
			s.Errorf("%d questions in 20 ms, want one in a millisecond and one at the end", n)
		}
	})
}

func TestManyWritersAskLessOftenAndTheirTailIsSettledAsSoon(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.setLatency(200 * time.Microsecond)
		var writers sync.WaitGroup
		for range 2 * busyFrom {
			writers.Go(func() {
				for range 100 {
					s.exec(s.Context(), s.db, insert)
				}
			})
			s.pass(10 * time.Microsecond)
		}
		writers.Wait()
		if n := s.questions(); n > 13 {
			s.Errorf("%d questions in about 20 ms, want at most one in 2 ms", n)
		}
		s.pass(settleAfter + askInterval)
		if s.ledger().Shared().HasUnlocated() {
			s.Error("3 ms after the last write, its position is not known")
		}
	})
}

func TestOnlyAWriterWithoutAPauseGetsTheLongerTimer(t *testing.T) {
	for pause, late := range map[time.Duration]bool{0: true, 1400 * time.Microsecond: false} {
		play(t, 2, rare, func(s *stage) {
			s.setLatency(200 * time.Microsecond)
			shared := s.ledger().Shared()
			for range 20 {
				s.pass(pause)
				s.exec(s.Context(), s.db, insert)
				s.exec(s.Context(), s.db, insert)
			}
			if !shared.HasUnlocated() {
				s.exec(s.Context(), s.db, insert)
			}
			if s.pass(settleAfter + askInterval); shared.HasUnlocated() != late {
				s.Errorf("pauses of %v: 3 ms after the last write, unlocated = %t, want %t", pause, !late, late)
			}
			if s.pass(longestPending - settleAfter); shared.HasUnlocated() {
				s.Errorf("pauses of %v: 11 ms after the last write, its position is not known", pause)
			}
		})
	}
}

func TestWritesOfASessionAlwaysAskForTheirPosition(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.burst(2)
		s.ResetLog()
		ctx := helios.WithSession(s.Context(), helios.NewSession())
		for range 3 {
			s.exec(ctx, s.db, insert)
		}
		if n := s.questions(); n != 3 {
			s.Errorf("three writes of a session asked %d times, want 3", n)
		}
	})
}

// After a failover, it is not known whether the new primary has the last writes of a burst. One
// read returns an error for this reason, but no write does.
func TestWritesOfUnknownPositionAreReportedAfterAFailover(t *testing.T) {
	for name, tt := range map[string]struct {
		then func(s *stage)
		want error
	}{
		"their position was never asked for": {func(*stage) {}, helios.ErrWriteLost},
		"a later write asked for it": {func(s *stage) {
			s.pass(askInterval)
			s.exec(s.Context(), s.db, insert)
		}, nil},
		"a read asked for it": {func(s *stage) {
			s.pass(askInterval)
			s.node(s.Context(), s.db)
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 2, "", func(s *stage) {
				s.burst(3)
				tt.then(s)
				s.Node(1).Kill()
				s.Promote(s.Node(2))
				s.exec(s.Context(), s.db, insert)
				s.pass(2 * time.Second)
				err := s.db.QueryRow(where).Scan(new(string))
				s.wantError("the first read", err, tt.want)
				s.node(s.Context(), s.db)
				s.node(s.Context(), s.db)
			})
		})
	}
}

// With replica_fallback=error, a read that needs the position of a write waits for the new primary.
func TestReadsWaitForThePositionOfATailWithoutFallback(t *testing.T) {
	play(t, 2, "replica_fallback=error", func(s *stage) {
		justAsked(s.cluster)
		s.burst(2) // does not ask
		s.Node(1).Kill()
		time.AfterFunc(2*time.Second, func() {
			s.Promote(s.Node(2))
			s.Node(1).Follow(s.Node(2))
		})
		s.wantError("the first read", s.db.QueryRow(where).Scan(new(string)), helios.ErrWriteLost)
	})
}

// A read must see the writes that ended before it. It need not see writes of others during its wait.
func TestReadsWithoutFallbackEndWhileAReplicaIsAlwaysBehind(t *testing.T) {
	play(t, 2, "replica_fallback=error", func(s *stage) {
		s.setLatency(200 * time.Microsecond)
		s.Node(2).FollowAfter(20 * time.Millisecond)
		defer s.writing(2 * time.Millisecond)()
		s.pass(100 * time.Millisecond)
		for range 10 {
			begun := time.Now()
			s.node(s.Context(), s.db)
			if took := time.Since(begun); took > 100*time.Millisecond {
				s.Errorf("a read took %v, want at most 100ms", took)
			}
		}
	})
}

// The new primary has the writes that are reported as doubtful. Other reads must see them, also if a
// replica has not replayed them yet.
func TestReadsSeeWritesThatWereReportedAsDoubtful(t *testing.T) {
	play(t, 3, "", func(s *stage) {
		s.burst(1) // asks for its position, which n3 replays
		s.Node(3).StopReplay()
		justAsked(s.cluster)
		s.burst(2) // does not ask
		s.Node(1).Kill()
		var written atomic.Int64
		time.AfterFunc(2*time.Second, func() { written.Store(int64(s.Promote(s.Node(2)))) })
		var reads sync.WaitGroup
		var lost atomic.Int32
		for range 8 { // they wait for the new primary
			reads.Go(func() {
				var seen int64
				switch err := s.db.QueryRowContext(s.Context(), visible).Scan(&seen); {
				case errors.Is(err, helios.ErrWriteLost):
					lost.Add(1)
				case err != nil, seen < written.Load():
					s.Errorf("a read saw the state at %d, error %v; want at least %d, which the new primary has", seen, err, written.Load())
				}
			})
		}
		reads.Wait()
		if n := lost.Load(); n != 1 {
			s.Errorf("%d reads returned ErrWriteLost, want one", n)
		}
		s.pass(3 * time.Second) // n3 is known to be on the new timeline
		if seen := one[int64](s, s.Context(), s.db, visible); seen < written.Load() {
			s.Errorf("a later read saw the state at %d, want at least %d", seen, written.Load())
		}
	})
}

// A read can use the answer to its question for the position, even if others write in the meantime.
func TestReadsEndWhileOthersWriteWithoutPause(t *testing.T) {
	play(t, 2, "replica_fallback=error", func(s *stage) {
		s.setLatency(200 * time.Microsecond)
		for range 4 {
			defer s.writing(50 * time.Microsecond)()
		}
		s.pass(100 * time.Millisecond)
		for range 50 {
			begun := time.Now()
			if got := s.node(s.Context(), s.db); got != "n2" {
				s.Errorf("the read went to %s, want n2", got)
			}
			if took := time.Since(begun); took > 10*time.Millisecond {
				s.Errorf("the read took %v, want at most 10ms", took)
			}
		}
	})
}

// Statements that fail return no position, although they ask for it.
func TestATailIsSettledWhileOtherStatementsFail(t *testing.T) {
	const refused = "INSERT INTO t VALUES (2)"
	play(t, 2, "", func(s *stage) {
		defer s.Node(1).Inject(refused, 0, pgfake.Fail("23505", "duplicate key"))()
		s.burst(3)
		for range 200 {
			if _, err := s.db.Exec(refused); err == nil {
				s.Fatal("the statement has not failed")
			}
			s.pass(askInterval / 2)
		}
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.pass(2 * time.Second)
		s.node(s.Context(), s.db) // must not report writes that are 100 ms old
	})
}

// A read may still use the view from before a failover. This must not look like a change back to the
// old timeline.
func TestAReadWithOldRoutesReportsNoLoss(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		s.burst(2)
		s.pass(time.Second)
		before := s.nodes().Routes().View
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.pass(2 * time.Second)
		s.Node(2).SetLatency(askInterval / 10)
		for range 3 {
			s.exec(s.Context(), s.db, insert)
		}
		for _, view := range []*topology.View{before, s.nodes().Routes().View} {
			if _, err := s.ledger().Required(&nodes.Routes{View: view}, ledger.Reader{Stmt: router.Classify(where), Session: s.ledger().Shared()}); errors.Is(err, helios.ErrWriteLost) {
				s.Errorf("a read on timeline %s = %v, want no loss", view.Timeline, err)
			}
		}
	})
}

// The former primary may still report a position when the cluster already has a new primary.
func TestAnAnswerOfAFormerPrimaryCoversNoWrites(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		call := &pool.Call{CommitTimeline: s.Node(1).Position().Timeline, CommitLSN: s.Node(1).Position().LSN}
		former := s.nodes().Routes().Primary
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.nodes().ProbeAll()
		s.pass(time.Second)
		session := s.ledger().Shared()
		session.WroteAtUnknownLSN(false, router.Tables{}) // on the new primary
		n := session.Cover()
		if err := s.ledger().Located(former, session, call, n, s.ledger().Ask()); err != nil {
			s.Errorf("Located = %v, want nil", err)
		}
		if !session.HasUnlocated() {
			s.Error("the position of the former primary covers a write on the new one")
		}
	})
}

// Without a primary, an idle program must not try to reach one many times a second.
func TestAnIdleProgramRarelyAsksForThePositionOfItsTail(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		s.burst(3)
		s.Node(1).Kill()
		s.Node(2).Kill()
		s.pass(10 * time.Minute)
		if n := s.failures("n1"); n > 1000 {
			s.Errorf("in 10 minutes the driver failed to reach n1 %d times, want at most 1000", n)
		}
	})
}

// failures returns the number of connections to a node that failed.
func (s *stage) failures(node string) uint64 {
	return s.nodes().Routes().Node(node).Counts().Failures
}

// One question that hangs must not hold up all reads that need a position.
func TestReadsDoNotWaitForAQuestionThatHangs(t *testing.T) {
	for params, limit := range map[string]time.Duration{
		"catch_up=10ms":          15 * time.Millisecond,
		"replica_fallback=error": 150 * time.Millisecond,
	} {
		t.Run(params, func(t *testing.T) {
			play(t, 2, params, func(s *stage) {
				s.setLatency(200 * time.Microsecond)
				s.Node(1).Inject("SELECT pg_catalog.pg_current_wal_flush_lsn()*", 1, pgfake.Fault{Hang: true})
				justAsked(s.cluster)
				s.burst(3)
				s.pass(4 * askInterval) // the driver asks in the background
				begun := time.Now()
				s.node(s.Context(), s.db)
				if took := time.Since(begun); took > limit {
					t.Errorf("a read took %v, want at most %v", took, limit)
				}
				s.pass(2 * time.Second) // until the driver has cancelled the question
			})
		})
	}
}

func TestTheTokenOfTheClusterCoversTheNewestWrite(t *testing.T) {
	play(t, 1, "", func(s *stage) {
		s.burst(3)
		if got, want := s.cluster.Token().LSN, s.Node(1).Position().LSN; got < want {
			s.Errorf("Token() = %s, want at least %s, the position of the last write", got, want)
		}
	})
}

// In this test, commits do not wait for their flush by default, but one connection has
// synchronous_commit=on. It asks for the position after a statement that writes no WAL. The answer
// is the flush position, which is before the writes in the tail.
func TestAConnectionWithItsOwnSettingsDoesNotCoverTheTail(t *testing.T) {
	playPrepared(t, "15.18", 2, rare, func(s *stage) { s.SyncCommit = "off" }, func(s *stage) {
		s.setLatency(askInterval / 20)
		conn := s.session()
		defer s.finish(conn)
		s.exec(s.Context(), conn, "SET synchronous_commit = on")
		s.exec(s.Context(), conn, "NOTIFY news")
		s.exec(s.Context(), s.db, "NOTIFY news") // makes a second connection
		s.pass(time.Second)
		justAsked(s.cluster)
		s.exec(s.Context(), s.db, insert) // does not ask
		s.pass(askInterval)
		s.exec(s.Context(), conn, "NOTIFY news") // asks
		if got := s.node(s.Context(), s.db); got != "n1" {
			s.Errorf("the write was not flushed, but a read went to %s, want n1; log:\n%s", got, s.told())
		}
	})
}
