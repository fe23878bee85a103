package nodes_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

const (
	sleepy     = "sleep_after=10s"
	sleepWrite = "UPDATE t SET a = 1"
)

// fallAsleep waits for the sleep, and checks that the servers then see nothing of the driver for an hour.
func fallAsleep(s *stage.Stage) {
	s.Helper()
	s.Pass(15 * time.Second)
	s.ResetLog()
	s.Pass(time.Hour)
	for _, n := range s.Nodes() {
		if c := n.Counters(); c != (pgfake.Counters{}) || !s.Driver.Status().Asleep {
			s.Fatalf("%s has %+v in an idle hour; Asleep = %t", n.Name, c, s.Driver.Status().Asleep)
		}
	}
}

// writeUnreplayed acts like another program, whose write n2 does not replay.
func writeUnreplayed(s *stage.Stage) {
	s.Node(2).StopReplay()
	s.Node(1).SetInsertLSN(s.Node(1).Position().LSN + 0x1000)
	s.Node(1).Flush()
}

func TestAnIdleProgramLetsTheServersSleep(t *testing.T) {
	stage.Play(t, 2, sleepy, func(s *stage.Stage) {
		for range 3 {
			s.Exec(s.Context(), s.DB, sleepWrite)
			s.Pass(time.Second)
			wantReadsOn(s, "n2")
			fallAsleep(s)
		}
		if n := s.Driver.Stats().PrimaryChanges; n != 1 {
			s.Errorf("PrimaryChanges = %d, want 1", n)
		}
	})
}

func TestTheFirstWriteAfterASleepFindsTheNewPrimary(t *testing.T) {
	stage.Play(t, 2, sleepy, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, sleepWrite)
		fallAsleep(s)
		s.Promote(s.Node(2)) // n1 still accepts writes, and answers first
		s.Node(2).SetLatency(5 * stage.Trip)
		s.Exec(s.Context(), s.DB, sleepWrite)
		s.WantExecuted(sleepWrite, "n2")
		fallAsleep(s)
	})
}

func TestAWriteThatIsLostDuringASleepIsReported(t *testing.T) {
	stage.Play(t, 2, sleepy, func(s *stage.Stage) {
		s.Node(2).StopReplay()
		s.Exec(s.Context(), s.DB, sleepWrite)
		fallAsleep(s)
		stage.TakeOver(s)
		s.WantError("the first read", s.DB.QueryRow(stage.Where).Scan(new(string)), helios.ErrWriteLost)
	})
}

func TestTheTimelineOutlastsASleep(t *testing.T) {
	stage.Play(t, 2, sleepy, func(s *stage.Stage) {
		stage.TakeOver(s)
		s.Exec(s.Context(), s.DB, sleepWrite)
		fallAsleep(s)
		s.Node(2).Kill()
		s.Node(1).Start()
		_, err := s.DB.Exec(sleepWrite)
		s.WantError("Exec", err, helios.ErrNoPrimary)
	})
}

func TestTheFirstReadAfterASleepSeesAllEarlierCommits(t *testing.T) {
	for _, params := range []string{"", "&consistency=bounded:1s"} {
		stage.Play(t, 2, sleepy+params, func(s *stage.Stage) {
			wantReadsOn(s, "n2")
			fallAsleep(s)
			writeUnreplayed(s)
			wantReadsOn(s, "n1")
		})
	}
}

func TestNamesAreLookedUpAgainAfterASleep(t *testing.T) {
	stage.Play(t, 2, sleepy+"&track=all", func(s *stage.Stage) {
		wantReadsOn(s, "n2")
		fallAsleep(s)
		asked := make(chan bool, 100)
		s.HandleFunc(func(_ *pgfake.Node, sql string) (pgfake.Reply, bool) {
			if pgfake.IsCatalogQuery(sql) {
				asked <- true
			}
			return pgfake.Reply{}, false
		})
		if got := s.ReadNode(s.Context(), s.DB); got != "n2" || len(asked) == 0 {
			s.Errorf("%s has answered after %d look-ups, want n2 after one", got, len(asked))
		}
	})
}

func TestAStatementWaitsForAServerThatWakesSlowly(t *testing.T) {
	stage.Play(t, 2, sleepy, func(s *stage.Stage) {
		fallAsleep(s)
		writeUnreplayed(s)
		for _, n := range s.Nodes() {
			n.BlackHole()
		}
		time.AfterFunc(4*time.Second, s.Node(1).Heal)
		wantReadsOn(s, "n1")
		s.Node(2).Heal()
		s.Pass(3 * time.Second)
		wantReadsOn(s, "n1") // n2 lacks a commit from before the first read
	})
}

func TestAWriteWithoutAPositionEndsASleep(t *testing.T) {
	stage.Play(t, 1, sleepy, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, sleepWrite)
		stage.JustAsked(s.Driver)
		s.Exec(s.Context(), s.DB, sleepWrite)
		s.Node(1).Kill() // before the driver asks for the position
		s.Pass(time.Minute)
		s.Node(1).Start()
		s.Pass(time.Minute)
		if got, want := s.Driver.Token().LSN, s.Node(1).Position().LSN; got < want {
			s.Errorf("the token has %s, want %s", got, want)
		}
		fallAsleep(s)
	})
}

func TestAProgramThatIsNotIdleKeepsItsProbes(t *testing.T) {
	for name, use := range map[string]func(*stage.Stage){
		"statements": func(s *stage.Stage) {
			for range 10 {
				s.Pass(9 * time.Second)
				if s.Driver.Status().Asleep {
					s.Error("asleep between two statements")
				}
				s.Exec(s.Context(), s.DB, sleepWrite)
			}
		},
		"transaction": func(s *stage.Stage) {
			tx, _ := s.DB.Begin()
			defer tx.Rollback()
			s.Exec(s.Context(), tx, sleepWrite)
			s.Pass(time.Minute)
		},
		"Listen": func(s *stage.Stage) {
			ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
			defer cancel()
			helios.Listen(ctx, s.DB, "news", func(context.Context, helios.Notification) error { return nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, sleepy, func(s *stage.Stage) {
				if use(s); s.NodeSet().Sleeps() != 0 {
					s.Error("the probes have stopped")
				}
				fallAsleep(s)
			})
		})
	}
}

func TestSleepAfterRefusesKeysThatKeepServersAwake(t *testing.T) {
	for params, want := range map[string]string{
		"-1s": "at least 1s", "1m&pool_min_conns=1": "contradicts pool_min_conns", "1m&companion=auto": "contradicts companion",
	} {
		if _, err := helios.ParseDSN("helios://db/?sleep_after=" + params); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("sleep_after=%s: %v, want %q", params, err, want)
		}
	}
}
