package engine_test

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// logged returns the number of statements on a node that contain part, without the probes.
func logged(s *stage.Stage, node, part string) (n int) {
	for _, e := range s.Log() {
		if e.Node == node && strings.Contains(e.SQL, part) && !stage.IsProbe(e.SQL) {
			n++
		}
	}
	return n
}

const defaultsCatalog = "pg_db_role_setting"

func TestThePositionQueryIsTwoFunctionCallsAndReadsNoCatalog(t *testing.T) {
	for _, lag := range []time.Duration{0, 5 * time.Millisecond} {
		playGlobal(t, global+"&catch_up=20ms", func(s *stage.Stage) {
			s.Node(2).FollowAfter(lag)
			for range 20 {
				wantFresh(s.Context(), s, s.DB, "n2")
			}
			if logged(s, "n1", "") != 2 || logged(s, "n1", pgfake.FastPath) != 2 || logged(s, "n2", defaultsCatalog) == 0 {
				s.Errorf("with a lag of %v, want two calls on n1, and the defaults from n2; log:\n%s", lag, s.Told())
			}
		})
	}
}

func TestGlobalReadsDoWithoutWhatAServerRefuses(t *testing.T) {
	for name, refuse := range map[string]func(*stage.Stage){
		"the fast path": func(s *stage.Stage) {
			s.Node(1).Inject("SELECT pg_catalog.pg_current_wal_flush_lsn()"+pgfake.FastPath, 0, pgfake.Fault{Err: &pgfake.Error{Code: "0A000"}})
		},
		"the defaults on a replica": func(s *stage.Stage) {
			s.Node(2).Inject("SELECT EXISTS (SELECT FROM pg_catalog."+defaultsCatalog+"*", 0, pgfake.Fault{Err: &pgfake.Error{Code: "42501"}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			playGlobal(t, global, func(s *stage.Stage) {
				refuse(s)
				for range 3 {
					s.ReadNode(s.Context(), s.DB)
				}
				wantFresh(s.Context(), s, s.DB, "n2")
				for _, e := range s.Log() {
					if e.Error != "" {
						s.Errorf("the driver still sends %q", e.SQL)
					}
				}
			})
		})
	}
}

func TestAWaitCostsTheReplicaFewPolls(t *testing.T) {
	const lag, reads = 50 * time.Millisecond, 100
	playGlobal(t, global+"&catch_up=100ms", func(s *stage.Stage) {
		s.Node(2).FollowAfter(lag)
		var begun time.Time
		for range 2 { // the driver learns the lag in the first round
			s.ResetLog()
			begun = time.Now()
			for range reads {
				s.CommitElsewhere()
				if node := s.ReadNode(s.Context(), s.DB); node != "n2" {
					s.Fatalf("a read ran on %s", node)
				}
			}
		}
		if polls, took := logged(s, "n2", "pg_last_wal_replay_lsn"), time.Since(begun)/reads; polls > 7*reads/4 || took > lag+lag/3 {
			s.Errorf("%d reads have made %d polls, and taken %v each", reads, polls, took)
		}
	})
}

func TestAWaitEndsSoonAfterAnyLagWithinCatchUp(t *testing.T) {
	playGlobal(t, global+"&catch_up=1s", func(s *stage.Stage) {
		for _, lag := range []time.Duration{980 * time.Millisecond, 3 * time.Millisecond} {
			s.Node(2).FollowAfter(lag)
			begun := time.Now()
			for range 50 {
				wantFresh(s.Context(), s, s.DB, "n2")
			}
			if took := time.Since(begun); took > 50*lag+time.Second {
				s.Errorf("50 reads with a lag of %v took %v", lag, took)
			}
		}
	})
}

func TestAPositionThatAFailoverHasLostKeepsNoReadOnThePrimary(t *testing.T) {
	stage.Play(t, 3, "consistency=global", func(s *stage.Stage) {
		s.SetLatency(quick)
		s.Warm(stage.Insert)
		s.Node(2).StopReplay()
		s.Node(3).StopReplay()
		for range 500 {
			s.CommitElsewhere()
		}
		s.ReadNode(s.Context(), s.DB)
		s.Pass(3 * time.Second)
		s.Node(3).Inject("SELECT pg_catalog.pg_is_in_recovery(), *", 1, pgfake.Fault{Delay: 1500 * time.Millisecond})
		var guesses sync.WaitGroup
		for range 2 {
			guesses.Go(func() { s.ReadNode(s.Context(), s.DB) })
		}
		s.Pass(30 * time.Millisecond)
		stage.TakeOver(s)
		s.Node(3).FollowImmediately()
		guesses.Wait()
		s.Node(1).Kill()
		for range 30 {
			s.Pass(100 * time.Millisecond)
			s.ReadNode(s.Context(), s.DB)
		}
		if node := s.ReadNode(s.Context(), s.DB); node != "n3" {
			s.Errorf("the read ran on %s", node)
		}
	})
}
