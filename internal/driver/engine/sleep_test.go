package engine_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

const (
	sleepy     = "sleep_after=10s"
	sleepWrite = "UPDATE t SET a = 1"
)

// fallAsleep waits for the sleep, and checks that the servers then see nothing of the driver for an hour.
func (s *stage) fallAsleep() {
	s.Helper()
	s.pass(15 * time.Second)
	s.ResetLog()
	s.pass(time.Hour)
	for _, n := range s.Nodes() {
		if c := n.Counters(); c != (pgfake.Counters{}) || !s.cluster.Status().Asleep {
			s.Fatalf("%s has %+v in an idle hour; Asleep = %t", n.Name, c, s.cluster.Status().Asleep)
		}
	}
}

// writeUnreplayed acts like another program, whose write n2 does not replay.
func (s *stage) writeUnreplayed() {
	s.Node(2).StopReplay()
	s.Node(1).SetInsertLSN(s.Node(1).Position().LSN + 0x1000)
	s.Node(1).Flush()
}

func TestAnIdleProgramLetsTheServersSleep(t *testing.T) {
	play(t, 2, sleepy, func(s *stage) {
		for range 3 {
			s.exec(s.Context(), s.db, sleepWrite)
			s.pass(time.Second)
			s.wantReadsOn("n2")
			s.fallAsleep()
		}
		if n := s.cluster.Stats().PrimaryChanges; n != 1 {
			s.Errorf("PrimaryChanges = %d, want 1", n)
		}
	})
}

func TestTheFirstWriteAfterASleepFindsTheNewPrimary(t *testing.T) {
	play(t, 2, sleepy, func(s *stage) {
		s.exec(s.Context(), s.db, sleepWrite)
		s.fallAsleep()
		s.Promote(s.Node(2)) // n1 still accepts writes, and answers first
		s.Node(2).SetLatency(5 * trip)
		s.exec(s.Context(), s.db, sleepWrite)
		s.wantExecuted(sleepWrite, "n2")
		s.fallAsleep()
	})
}

func TestTheFirstReadAfterASleepSeesAllEarlierCommits(t *testing.T) {
	for _, params := range []string{"", "&consistency=bounded:1s"} {
		play(t, 2, sleepy+params, func(s *stage) {
			s.wantReadsOn("n2")
			s.fallAsleep()
			s.writeUnreplayed()
			s.wantReadsOn("n1")
		})
	}
}

func TestNamesAreLookedUpAgainAfterASleep(t *testing.T) {
	play(t, 2, sleepy+"&track=all", func(s *stage) {
		s.wantReadsOn("n2")
		s.fallAsleep()
		asked := make(chan bool, 100)
		s.HandleFunc(func(_ *pgfake.Node, sql string) (pgfake.Reply, bool) {
			if pgfake.IsCatalogQuery(sql) {
				asked <- true
			}
			return pgfake.Reply{}, false
		})
		if got := s.node(s.Context(), s.db); got != "n2" || len(asked) == 0 {
			s.Errorf("%s has answered after %d look-ups, want n2 after one", got, len(asked))
		}
	})
}

func TestAStatementWaitsForAServerThatWakesSlowly(t *testing.T) {
	play(t, 2, sleepy, func(s *stage) {
		s.fallAsleep()
		s.writeUnreplayed()
		for _, n := range s.Nodes() {
			n.BlackHole()
		}
		time.AfterFunc(4*time.Second, s.Node(1).Heal)
		s.wantReadsOn("n1")
		s.Node(2).Heal()
		s.pass(3 * time.Second)
		s.wantReadsOn("n1") // n2 lacks a commit from before the first read
	})
}

func TestAWriteWithoutAPositionEndsASleep(t *testing.T) {
	play(t, 1, sleepy, func(s *stage) {
		s.exec(s.Context(), s.db, sleepWrite)
		justAsked(s.cluster)
		s.exec(s.Context(), s.db, sleepWrite)
		s.Node(1).Kill() // before the driver asks for the position
		s.pass(time.Minute)
		s.Node(1).Start()
		s.pass(time.Minute)
		if got, want := s.cluster.Token().LSN, s.Node(1).Position().LSN; got < want {
			s.Errorf("the token has %s, want %s", got, want)
		}
		s.fallAsleep()
	})
}

func TestAProgramThatIsNotIdleKeepsItsProbes(t *testing.T) {
	for name, use := range map[string]func(*stage){
		"statements": func(s *stage) {
			for range 10 {
				s.pass(9 * time.Second)
				if s.cluster.Status().Asleep {
					s.Error("asleep between two statements")
				}
				s.exec(s.Context(), s.db, sleepWrite)
			}
		},
		"transaction": func(s *stage) {
			tx, _ := s.db.Begin()
			defer tx.Rollback()
			s.exec(s.Context(), tx, sleepWrite)
			s.pass(time.Minute)
		},
		"Listen": func(s *stage) {
			ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
			defer cancel()
			helios.Listen(ctx, s.db, "news", func(context.Context, helios.Notification) error { return nil })
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 2, sleepy, func(s *stage) {
				if use(s); s.nodes().Sleeps() != 0 {
					s.Error("the probes have stopped")
				}
				s.fallAsleep()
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
