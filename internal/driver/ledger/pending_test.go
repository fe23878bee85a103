package ledger_test

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/ledger"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/topology"
)

// Limits of package ledger that the stories depend on.
const (
	askInterval, settleAfter, longestPending = time.Millisecond, 2 * time.Millisecond, 10 * time.Millisecond
	busyFrom                                 = 4
)

// burst executes n writes without a session, in less than askInterval.
func burst(s *stage.Stage, n int) {
	s.Helper()
	s.Know(stage.Insert)
	s.Node(1).SetLatency(askInterval / time.Duration(2*n))
	for range n {
		s.Exec(s.Context(), s.DB, stage.Insert)
	}
}

func TestWritesInQuickSuccessionShareAQuery(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		burst(s, 10)
		if n := s.PositionQueries(); n != 1 {
			s.Errorf("ten writes asked for their position %d times, want once; log:\n%s", n, s.Told())
		}
		wantRead(s.Context(), s, s.DB, "a read directly after the writes", "n1")
		s.Pass(2 * stage.LongestRest)
		s.ReadNode(s.Context(), s.DB) // asks for the position of the last writes
		wantRead(s.Context(), s, s.DB, "when n2 had the writes, a read", "n2")
	})
}

func TestAnAnswerCoversEarlierWrites(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		burst(s, 3)
		s.Pass(askInterval)
		s.Exec(s.Context(), s.DB, stage.Insert)
		wantRead(s.Context(), s, s.DB, "after the position was asked for, a read", "n2")
	})
}

func TestThePositionOfMostWritesIsKnownWithinAMillisecond(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.SetLatency(200 * time.Microsecond)
		delays := make([]time.Duration, 100)
		var watchers sync.WaitGroup
		for i := range delays {
			s.Exec(s.Context(), s.DB, stage.Insert)
			written, at := time.Now(), s.Node(1).Position().LSN
			watchers.Go(func() {
				for s.Ledger().Shared().Token().LSN < at && time.Since(written) < longestPending {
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
		if n := s.PositionQueries(); n > 22 {
			s.Errorf("%d queries in 20 ms, want one in a millisecond and one at the end", n)
		}
	})
}

func TestManyWritersAskLessOftenAndTheirTailIsSettledAsSoon(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.SetLatency(200 * time.Microsecond)
		var writers sync.WaitGroup
		for range 2 * busyFrom {
			writers.Go(func() {
				for range 100 {
					s.Exec(s.Context(), s.DB, stage.Insert)
				}
			})
			s.Pass(10 * time.Microsecond)
		}
		writers.Wait()
		if n := s.PositionQueries(); n > 13 {
			s.Errorf("%d queries in about 20 ms, want at most one in 2 ms", n)
		}
		s.Pass(settleAfter + askInterval)
		if s.Ledger().Shared().HasUnlocated() {
			s.Error("3 ms after the last write, its position is not known")
		}
	})
}

func TestOnlyAWriterWithoutAPauseGetsTheLongerTimer(t *testing.T) {
	for pause, late := range map[time.Duration]bool{0: true, 1400 * time.Microsecond: false} {
		stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
			s.SetLatency(200 * time.Microsecond)
			shared := s.Ledger().Shared()
			for range 20 {
				s.Pass(pause)
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.Exec(s.Context(), s.DB, stage.Insert)
			}
			if !shared.HasUnlocated() {
				s.Exec(s.Context(), s.DB, stage.Insert)
			}
			if s.Pass(settleAfter + askInterval); shared.HasUnlocated() != late {
				s.Errorf("pauses of %v: 3 ms after the last write, unlocated = %t, want %t", pause, !late, late)
			}
			if s.Pass(longestPending - settleAfter); shared.HasUnlocated() {
				s.Errorf("pauses of %v: 11 ms after the last write, its position is not known", pause)
			}
		})
	}
}

func TestWritesOfASessionAlwaysAskForTheirPosition(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		burst(s, 2)
		s.ResetLog()
		ctx := helios.WithSession(s.Context(), helios.NewSession())
		for range 3 {
			s.Exec(ctx, s.DB, stage.Insert)
		}
		if n := s.PositionQueries(); n != 3 {
			s.Errorf("three writes of a session asked %d times, want 3", n)
		}
	})
}

// After a failover, it is not known whether the new primary has the last writes of a burst. One
// read returns an error for this reason, but no write does.
func TestWritesOfUnknownPositionAreReportedAfterAFailover(t *testing.T) {
	for name, tt := range map[string]struct {
		then func(s *stage.Stage)
		want error
	}{
		"their position was never asked for": {func(*stage.Stage) {}, helios.ErrWriteLost},
		"a later write asked for it": {func(s *stage.Stage) {
			s.Pass(askInterval)
			s.Exec(s.Context(), s.DB, stage.Insert)
		}, nil},
		"a read asked for it": {func(s *stage.Stage) {
			s.Pass(askInterval)
			s.ReadNode(s.Context(), s.DB)
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, "", func(s *stage.Stage) {
				burst(s, 3)
				tt.then(s)
				s.Node(1).Kill()
				s.Promote(s.Node(2))
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.Pass(2 * time.Second)
				err := s.DB.QueryRow(stage.Where).Scan(new(string))
				s.WantError("the first read", err, tt.want)
				s.ReadNode(s.Context(), s.DB)
				s.ReadNode(s.Context(), s.DB)
			})
		})
	}
}

// With replica_fallback=error, a read that needs the position of a write waits for the new primary.
func TestReadsWaitForThePositionOfATailWithoutFallback(t *testing.T) {
	stage.Play(t, 2, "replica_fallback=error", func(s *stage.Stage) {
		stage.JustAsked(s.Driver)
		burst(s, 2) // does not ask
		s.Node(1).Kill()
		time.AfterFunc(2*time.Second, func() {
			s.Promote(s.Node(2))
			s.Node(1).Follow(s.Node(2))
		})
		s.WantError("the first read", s.DB.QueryRow(stage.Where).Scan(new(string)), helios.ErrWriteLost)
	})
}

// A read must see the writes that ended before it. It need not see writes of others during its wait.
func TestReadsWithoutFallbackEndWhileAReplicaIsAlwaysBehind(t *testing.T) {
	stage.Play(t, 2, "replica_fallback=error", func(s *stage.Stage) {
		s.SetLatency(200 * time.Microsecond)
		s.Node(2).FollowAfter(20 * time.Millisecond)
		defer s.Writing(2 * time.Millisecond)()
		s.Pass(100 * time.Millisecond)
		for range 10 {
			begun := time.Now()
			s.ReadNode(s.Context(), s.DB)
			if took := time.Since(begun); took > 100*time.Millisecond {
				s.Errorf("a read took %v, want at most 100ms", took)
			}
		}
	})
}

// The new primary has the writes that are reported as doubtful. Other reads must see them, also if a
// replica has not replayed them yet.
func TestReadsSeeWritesThatWereReportedAsDoubtful(t *testing.T) {
	stage.Play(t, 3, "", func(s *stage.Stage) {
		burst(s, 1) // asks for its position, which n3 replays
		s.Node(3).StopReplay()
		stage.JustAsked(s.Driver)
		burst(s, 2) // does not ask
		s.Node(1).Kill()
		var written atomic.Int64
		time.AfterFunc(2*time.Second, func() { written.Store(int64(s.Promote(s.Node(2)))) })
		var reads sync.WaitGroup
		var lost atomic.Int32
		for range 8 { // they wait for the new primary
			reads.Go(func() {
				var seen int64
				switch err := s.DB.QueryRowContext(s.Context(), stage.Visible).Scan(&seen); {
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
		s.Pass(3 * time.Second) // n3 is known to be on the new timeline
		if seen := stage.One[int64](s, s.Context(), s.DB, stage.Visible); seen < written.Load() {
			s.Errorf("a later read saw the state at %d, want at least %d", seen, written.Load())
		}
	})
}

// A read can use the answer to its position query, even if others write in the meantime.
func TestReadsEndWhileOthersWriteWithoutPause(t *testing.T) {
	stage.Play(t, 2, "replica_fallback=error", func(s *stage.Stage) {
		s.SetLatency(200 * time.Microsecond)
		for range 4 {
			defer s.Writing(50 * time.Microsecond)()
		}
		s.Pass(100 * time.Millisecond)
		for range 50 {
			begun := time.Now()
			wantRead(s.Context(), s, s.DB, "the read", "n2")
			if took := time.Since(begun); took > 10*time.Millisecond {
				s.Errorf("the read took %v, want at most 10ms", took)
			}
		}
	})
}

// Statements that fail return no position, although they ask for it.
func TestATailIsSettledWhileOtherStatementsFail(t *testing.T) {
	const refused = "INSERT INTO t VALUES (2)"
	stage.Play(t, 2, "", func(s *stage.Stage) {
		defer s.Node(1).Inject(refused, 0, pgfake.Fail("23505", "duplicate key"))()
		burst(s, 3)
		for range 200 {
			if _, err := s.DB.Exec(refused); err == nil {
				s.Fatal("the statement has not failed")
			}
			s.Pass(askInterval / 2)
		}
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.Pass(2 * time.Second)
		s.ReadNode(s.Context(), s.DB) // must not report writes that are 100 ms old
	})
}

// A read may still use the view from before a failover. This must not look like a change back to the
// old timeline.
func TestAReadWithOldRoutesReportsNoLoss(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		burst(s, 2)
		s.Pass(time.Second)
		before := s.NodeSet().Routes().View
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.Pass(2 * time.Second)
		s.Node(2).SetLatency(askInterval / 10)
		for range 3 {
			s.Exec(s.Context(), s.DB, stage.Insert)
		}
		for _, view := range []*topology.View{before, s.NodeSet().Routes().View} {
			if _, err := s.Ledger().Required(&nodes.Routes{View: view}, ledger.Reader{Stmt: router.Classify(stage.Where), Session: s.Ledger().Shared()}); errors.Is(err, helios.ErrWriteLost) {
				s.Errorf("a read on timeline %s = %v, want no loss", view.Timeline, err)
			}
		}
	})
}

// The former primary may still report a position when the cluster already has a new primary.
func TestAnAnswerOfAFormerPrimaryCoversNoWrites(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		call := &pool.Call{CommitTimeline: s.Node(1).Position().Timeline, CommitLSN: s.Node(1).Position().LSN}
		former := s.NodeSet().Routes().Primary
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.NodeSet().ProbeAll()
		s.Pass(time.Second)
		session := s.Ledger().Shared()
		session.WroteAtUnknownLSN(false, router.Tables{}) // on the new primary
		n := session.Cover()
		if err := s.Ledger().Located(former, session, call, n, s.Ledger().Stamp()); err != nil {
			s.Errorf("Located = %v, want nil", err)
		}
		if !session.HasUnlocated() {
			s.Error("the position of the former primary covers a write on the new one")
		}
	})
}

// Without a primary, an idle program must not try to reach one many times a second.
func TestAnIdleProgramRarelyAsksForThePositionOfItsTail(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		burst(s, 3)
		s.Node(1).Kill()
		s.Node(2).Kill()
		s.Pass(10 * time.Minute)
		if n := s.Failures("n1"); n > 1000 {
			s.Errorf("in 10 minutes the driver failed to reach n1 %d times, want at most 1000", n)
		}
	})
}

// One query that hangs must not hold up all reads that need a position.
func TestReadsDoNotWaitForAQueryThatHangs(t *testing.T) {
	for params, limit := range map[string]time.Duration{
		"catch_up=10ms":          15 * time.Millisecond,
		"replica_fallback=error": 150 * time.Millisecond,
	} {
		t.Run(params, func(t *testing.T) {
			stage.Play(t, 2, params, func(s *stage.Stage) {
				s.SetLatency(200 * time.Microsecond)
				s.Node(1).Inject("SELECT pg_catalog.pg_current_wal_flush_lsn()*", 1, pgfake.Fault{Hang: true})
				stage.JustAsked(s.Driver)
				burst(s, 3)
				s.Pass(4 * askInterval) // the driver asks in the background
				begun := time.Now()
				s.ReadNode(s.Context(), s.DB)
				if took := time.Since(begun); took > limit {
					t.Errorf("a read took %v, want at most %v", took, limit)
				}
				s.Pass(2 * time.Second) // until the driver has cancelled the query
			})
		})
	}
}

func TestTheTokenOfTheClusterCoversTheNewestWrite(t *testing.T) {
	stage.Play(t, 1, "", func(s *stage.Stage) {
		burst(s, 3)
		if got, want := s.Driver.Token().LSN, s.Node(1).Position().LSN; got < want {
			s.Errorf("Token() = %s, want at least %s, the position of the last write", got, want)
		}
	})
}

// In this test, commits do not wait for their flush by default, but one connection has
// synchronous_commit=on. It asks for the position after a statement that writes no WAL. The answer
// is the flush position, which is before the writes in the tail.
func TestAConnectionWithItsOwnSettingsDoesNotCoverTheTail(t *testing.T) {
	stage.PlayPrepared(t, "15.18", 2, stage.Rare, func(s *stage.Stage) { s.SyncCommit = "off" }, func(s *stage.Stage) {
		s.SetLatency(askInterval / 20)
		conn := s.Session()
		defer s.Finish(conn)
		s.Exec(s.Context(), conn, "SET synchronous_commit = on")
		s.Exec(s.Context(), conn, "NOTIFY news")
		s.Exec(s.Context(), s.DB, "NOTIFY news") // makes a second connection
		s.Pass(time.Second)
		stage.JustAsked(s.Driver)
		s.Exec(s.Context(), s.DB, stage.Insert) // does not ask
		s.Pass(askInterval)
		s.Exec(s.Context(), conn, "NOTIFY news") // asks
		if got := s.ReadNode(s.Context(), s.DB); got != "n1" {
			s.Errorf("the write was not flushed, but a read went to %s, want n1; log:\n%s", got, s.Told())
		}
	})
}

func TestReadWithoutFallbackAsksForThePositionOfTheWrite(t *testing.T) {
	stage.Play(t, 2, stage.Rare+"&lsn=lazy&replica_fallback=error", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		for range 3 {
			wantRead(s.Context(), s, s.DB, "the read", "n2")
		}
		if got := s.Driver.Token(); got.LSN != s.Node(1).Position().LSN {
			s.Errorf("the session's token is %v, want the primary's position %v", got, s.Node(1).Position())
		}
	})
}
