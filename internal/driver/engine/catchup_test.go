package engine_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/stage"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// replicaShare makes n reads with pauses. It returns the share that replicas have answered, and the
// longest time of a read.
func replicaShare(s *stage.Stage, n int, pause time.Duration) (share float64, longest time.Duration) {
	s.Helper()
	answered := 0
	for range n {
		begun := time.Now()
		if s.ReadNode(s.Context(), s.DB) != "n1" {
			answered++
		}
		longest = max(longest, time.Since(begun))
		s.Pass(pause)
	}
	return float64(answered) / float64(n), longest
}

// The program writes 200 times a second, and the replica is 5 ms behind.
func TestReadsWaitForAReplicaThatIsALittleBehind(t *testing.T) {
	t.Parallel() // one of the slowest tests
	for params, tt := range map[string]struct {
		atLeast, atMost float64 // limits of the share of the reads that the replica answers
	}{
		"catch_up=10ms": {0.95, 1},
		"catch_up=0":    {0, 0.2},
	} {
		t.Run(params, func(t *testing.T) {
			stage.Play(t, 2, params, func(s *stage.Stage) {
				s.SetLatency(200 * time.Microsecond)
				s.Node(2).FollowAfter(5 * time.Millisecond)
				stop := s.Writing(5 * time.Millisecond)
				defer stop()
				s.Pass(100 * time.Millisecond)
				share, longest := replicaShare(s, tier.Size(120, 300), 300*time.Microsecond)
				t.Logf("the replica answered %.1f %% of the reads; the longest took %v", 100*share, longest)
				if share < tt.atLeast || share > tt.atMost {
					t.Errorf("the replica answered %.1f %% of the reads, want %.0f to %.0f %%", 100*share, 100*tt.atLeast, 100*tt.atMost)
				}
			})
		})
	}
}

// After some reads have waited in vain, others go to the primary at once.
func TestReadsDoNotWaitForReplicasThatStayBehind(t *testing.T) {
	stage.Play(t, 3, "catch_up=10ms", func(s *stage.Stage) {
		s.SetLatency(200 * time.Microsecond)
		s.Node(2).FollowAfter(200 * time.Millisecond)
		s.Node(3).StopReplay()
		stop := s.Writing(5 * time.Millisecond)
		defer stop()
		begun, waited, n := time.Now(), 0, 0
		for ; time.Since(begun) < 500*time.Millisecond; n++ {
			sent := time.Now()
			s.ReadNode(s.Context(), s.DB)
			if time.Since(sent) > 15*time.Millisecond {
				t.Fatalf("a read took %v, want at most catch_up and some round trips", time.Since(sent))
			}
			if time.Since(sent) > 5*time.Millisecond {
				waited++
			}
		}
		if waited > n/10 || waited == 0 {
			t.Errorf("%d of %d reads waited, want some, but at most a tenth", waited, n)
		}
	})
}

func TestTheContextReplacesCatchUp(t *testing.T) {
	stage.Play(t, 2, "catch_up=10s", func(s *stage.Stage) {
		s.Node(2).FollowAfter(time.Second)
		s.Exec(s.Context(), s.DB, stage.Insert)
		if got := s.ReadNode(helios.WithCatchUp(s.Context(), 0), s.DB); got != "n1" {
			t.Errorf("without catch_up, the read went to %s, want n1", got)
		}
		wantRead(s.Context(), s, s.DB, "with catch_up, the read", "n2")
	})
}

// writeThroughPgx writes through a pgx connection, which conn keeps.
func writeThroughPgx(s *stage.Stage, conn *sql.Conn) {
	s.Helper()
	err := conn.Raw(func(dc any) error {
		c, err := dc.(*helios.Conn).PgxConn(s.Context())
		if err == nil {
			_, err = c.Exec(s.Context(), stage.Insert)
		}
		return err
	})
	if err != nil {
		s.Fatal(err)
	}
}

// While the application uses a pgx connection, the driver does not notice its writes there.
func TestReadsDoNotMissWritesThroughAPgxConnection(t *testing.T) {
	for params, want := range map[string]string{
		"catch_up=10ms":                        "n1",
		"replica_fallback=error":               "",
		"replica_fallback=error&catch_up=10ms": "",
	} {
		t.Run(params, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare+"&"+params, func(s *stage.Stage) {
				conn := s.Session()
				writeThroughPgx(s, conn)
				s.Finish(conn)
				s.ReadNode(s.Context(), s.DB) // finds out the position of this write
				s.Node(2).StopReplay()
				conn = s.Session()
				defer s.Finish(conn)
				writeThroughPgx(s, conn)
				var got string
				err := s.DB.QueryRowContext(s.Context(), stage.Where).Scan(&got)
				if got != want || (want == "" && !errors.Is(err, helios.ErrNoReplica)) {
					s.Errorf("a read after a write through pgx: node %q, error %v; want %q", got, err, want)
				}
			})
		})
	}
}

// One replica fails while reads wait for another. The driver must not try to reach it all the time.
func TestAFailedReplicaIsRarelyAskedWhileReadsWait(t *testing.T) {
	t.Parallel() // one of the slowest tests
	stage.Play(t, 3, "catch_up=10s", func(s *stage.Stage) {
		s.SetLatency(200 * time.Microsecond)
		s.Node(2).StopReplay()
		s.Node(3).FollowAfter(2 * time.Second)
		s.Exec(s.Context(), s.DB, stage.Insert)
		time.AfterFunc(100*time.Millisecond, s.Node(2).Kill)
		wantRead(s.Context(), s, s.DB, "the read", "n3")
		if n := s.Failures("n2"); n > 100 {
			s.Errorf("in 2 s the driver failed to reach n2 %d times, want at most 100", n)
		}
	})
}

// After a read with a long catch_up has waited in vain, reads with a shorter one still wait.
func TestReadsWaitAlthoughAReadWithMoreTimeHasWaitedInVain(t *testing.T) {
	t.Parallel() // one of the slowest tests
	stage.Play(t, 2, "catch_up=10ms", func(s *stage.Stage) {
		s.SetLatency(200 * time.Microsecond)
		s.Node(2).StopReplay()
		s.Exec(s.Context(), s.DB, stage.Insert)
		if got := s.ReadNode(helios.WithCatchUp(s.Context(), time.Second), s.DB); got != "n1" {
			s.Errorf("the replica had stopped, but the read went to %s, want n1", got)
		}
		s.Node(2).FollowAfter(5 * time.Millisecond)
		s.Pass(50 * time.Millisecond)
		s.Exec(s.Context(), s.DB, stage.Insert)
		wantRead(s.Context(), s, s.DB, "the replica was 5 ms behind, but the read", "n2")
	})
}

func TestReadsLeaveThePrimaryTimeBeforeTheirDeadline(t *testing.T) {
	for _, level := range []string{"session", "strong"} {
		t.Run(level, func(t *testing.T) {
			stage.Play(t, 2, "catch_up=500ms&consistency="+level, func(s *stage.Stage) {
				s.SetLatency(time.Millisecond)
				s.Node(2).FollowAfter(300 * time.Millisecond)
				s.Exec(s.Context(), s.DB, stage.Insert)
				for i, limit := range []time.Duration{80 * time.Millisecond, 20 * time.Millisecond} { // the second read does not wait
					ctx, cancel := context.WithTimeout(s.Context(), time.Duration(100+i)*time.Millisecond)
					begun := time.Now()
					if got := s.ReadNode(ctx, s.DB); got != "n1" || time.Since(begun) > limit {
						s.Errorf("read %d went to %s in %v, want n1 within %v", i, got, time.Since(begun), limit)
					}
					cancel()
				}
				if got := s.ReadNode(helios.WithConsistency(s.Context(), helios.PerSession), s.DB); got != "n2" {
					s.Errorf("a read without a deadline went to %s, want n2", got)
				}
			})
		})
	}
}

func TestReadsThatCannotUseThePrimaryWaitUntilTheirDeadline(t *testing.T) {
	stage.Play(t, 2, "catch_up=500ms&replica_fallback=error", func(s *stage.Stage) {
		s.SetLatency(time.Millisecond)
		s.Node(2).FollowAfter(80 * time.Millisecond)
		s.Exec(s.Context(), s.DB, stage.Insert)
		ctx, cancel := context.WithTimeout(s.Context(), 100*time.Millisecond)
		defer cancel()
		wantRead(ctx, s, s.DB, "the read", "n2")
	})
}
