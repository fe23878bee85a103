package outcome_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// A lostAnswer describes why a COMMIT gets no answer, and what happens to the cluster after that.
type lostAnswer struct {
	fault pgfake.Fault         // what happens to the COMMIT on n1
	then  func(s *stage.Stage) // called while the caller of Commit or Exec waits
	want  map[string]error     // by the value of the DSN key resolve; nil for success
}

var lostAnswers = map[string]lostAnswer{
	"executed, and the server lives": {
		fault: stage.Cut,
		want:  map[string]error{"transactions": nil, "all": nil, "off": helios.ErrOutcomeUnknown},
	},
	"not executed, and the server lives": {
		fault: stage.NeverExecuted,
		then:  func(s *stage.Stage) { s.Node(1).Reset() },
		want:  map[string]error{"transactions": helios.ErrNotCommitted, "all": helios.ErrNotCommitted, "off": helios.ErrOutcomeUnknown},
	},
	"executed and replicated before a failover": {
		fault: stage.Cut,
		then:  stage.TakeOver,
		want:  map[string]error{"transactions": nil, "all": nil, "off": helios.ErrOutcomeUnknown},
	},
	"not executed before a failover": {
		fault: stage.NeverExecuted,
		then:  stage.TakeOver,
		want:  map[string]error{"transactions": helios.ErrNotCommitted, "all": helios.ErrNotCommitted, "off": helios.ErrOutcomeUnknown},
	},
	"executed, and lost in a failover": {
		fault: pgfake.Fault{SyncWait: true}, // n1 has committed, and does not answer
		then:  stage.TakeOver,
		want:  map[string]error{"transactions": helios.ErrNotCommitted, "all": helios.ErrNotCommitted, "off": helios.ErrOutcomeUnknown},
	},
	"executed, and the server crashed and came back": {
		fault: pgfake.Fault{SyncWait: true},
		then: func(s *stage.Stage) {
			s.Node(1).Kill()
			time.Sleep(stage.Trip)
			s.Node(1).Start()
		},
		want: map[string]error{"transactions": helios.ErrOutcomeUnknown, "all": helios.ErrOutcomeUnknown, "off": helios.ErrOutcomeUnknown},
	},
	"executed, and no other node is promoted": {
		fault: pgfake.Fault{SyncWait: true},
		then:  func(s *stage.Stage) { s.Node(1).Kill() },
		want:  map[string]error{"transactions": helios.ErrOutcomeUnknown, "all": helios.ErrOutcomeUnknown, "off": helios.ErrOutcomeUnknown},
	},
}

// lose calls do() and returns its result. The COMMIT that do() sends gets no answer. If the fault
// is SyncWait, n2 does not replay the commit.
func (tt lostAnswer) lose(s *stage.Stage, do func() error) error {
	s.ReadNode(s.Context(), s.DB)
	if tt.fault.SyncWait {
		s.Node(2).StopReplay()
	}
	s.Node(1).Inject("COMMIT", 1, tt.fault)
	result := make(chan error, 1)
	go func() { result <- do() }()
	time.Sleep(4 * stage.Trip)
	synctest.Wait()
	if tt.then != nil {
		tt.then(s)
	}
	return <-result
}

func TestOutcomeOfATransactionIsResolved(t *testing.T) {
	for name, tt := range lostAnswers {
		for mode, want := range tt.want {
			t.Run(name+" resolve="+mode, func(t *testing.T) {
				stage.Play(t, 2, "resolve="+mode, func(s *stage.Stage) {
					own := helios.NewSession()
					ctx := helios.WithSession(s.Context(), own)
					err := tt.lose(s, func() error {
						tx, err := s.DB.BeginTx(ctx, nil)
						if err != nil {
							return err
						}
						if _, err := tx.Exec(stage.Insert); err != nil {
							return err
						}
						return tx.Commit()
					})
					if !errors.Is(err, want) {
						s.Errorf("Commit = %v, want %v", err, want)
					}
					s.WantTried(stage.Insert, 1)
					if blind := stage.StateOf(own).HasUnlocated(); blind != errors.Is(want, helios.ErrOutcomeUnknown) {
						s.Errorf("after %v the session's position is unknown: %t, want %t", err, blind, !blind)
					}
				})
			})
		}
	}
}

// After the rollback of a major upgrade, other transactions have the same IDs.
func TestOutcomeIsNotAskedOfAnotherSystem(t *testing.T) {
	stage.Play(t, 2, "resolve=all", func(s *stage.Stage) {
		exchanged := lostAnswer{fault: pgfake.Fault{SyncWait: true}, then: func(s *stage.Stage) {
			s.Node(1).Kill()
			s.Node(2).Kill()
			time.Sleep(10 * stage.Trip)
			s.SystemID++
			s.Node(2).Start()
			s.Promote(s.Node(2))
			s.Node(1).Start()
		}}
		err := exchanged.lose(s, func() error { _, err := s.DB.ExecContext(s.Context(), stage.Insert); return err })
		if !errors.Is(err, helios.ErrOutcomeUnknown) || !strings.Contains(err.Error(), "another system identifier") {
			s.Errorf("Exec = %v, want an unknown outcome because of the system identifier", err)
		}
	})
}

func TestOutcomeOfASingleWriteIsResolved(t *testing.T) {
	for name, tt := range lostAnswers {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, "resolve=all", func(s *stage.Stage) {
				var affected int64
				err := tt.lose(s, func() error {
					result, err := s.DB.Exec(stage.Insert)
					if err == nil {
						affected, err = result.RowsAffected()
					}
					return err
				})
				tries := 1
				want := tt.want["all"]
				if errors.Is(want, helios.ErrNotCommitted) { // the driver sends the statement again
					tries, want = 2, nil
				}
				if !errors.Is(err, want) {
					s.Errorf("Exec = %v, want %v", err, want)
				}
				if want == nil && affected != 1 {
					s.Errorf("RowsAffected() = %d, want 1", affected)
				}
				s.WantTried(stage.Insert, tries)
			})
		})
	}
}

func TestOutcomeOfASingleWriteIsResolvedWithEveryLSNMode(t *testing.T) {
	for _, mode := range []string{"lazy", "off&consistency=eventual"} {
		stage.Play(t, 2, "resolve=all&lsn="+mode, func(s *stage.Stage) {
			err := lostAnswers["executed, and the server lives"].lose(s, func() error {
				_, err := s.DB.Exec(stage.Insert)
				return err
			})
			if err != nil {
				s.Errorf("lsn=%s: Exec = %v", mode, err)
			}
			s.WantTried(stage.Insert, 1)
		})
	}
}

func TestResolvedWriteReturnsItsRows(t *testing.T) {
	stage.Play(t, 2, "resolve=all", func(s *stage.Stage) {
		s.Handle(stage.Returning, pgfake.Row(int64(7)))
		s.ReadNode(s.Context(), s.DB)
		s.Node(1).Inject("COMMIT", 1, stage.Cut)
		if got := stage.One[int](s, s.Context(), s.DB, stage.Returning); got != 7 {
			s.Errorf("got %d, want 7", got)
		}
		s.WantTried(stage.Returning, 1)
		if got := s.Driver.Stats().Resolved; got != 1 {
			s.Errorf("Resolved = %d, want 1", got)
		}
	})
	t.Run("on a connection that the session holds", func(t *testing.T) {
		stage.Play(t, 2, "resolve=all", func(s *stage.Stage) {
			s.Handle(stage.Returning, pgfake.Row(int64(7)))
			conn := s.Session()
			defer conn.Close()
			s.Exec(s.Context(), conn, "SET x.y = '1'")
			s.Node(1).Inject("COMMIT", 1, stage.Cut)
			if got := stage.One[int](s, s.Context(), conn, stage.Returning); got != 7 {
				s.Errorf("got %d, want 7", got)
			}
			s.WantTried(stage.Returning, 1)
		})
	})
}

func TestErrNotCommittedIsReturnedIfRetryIsOff(t *testing.T) {
	stage.Play(t, 2, "resolve=all&retry=off", func(s *stage.Stage) {
		err := lostAnswers["not executed, and the server lives"].lose(s, func() error {
			_, err := s.DB.Exec(stage.Insert)
			return err
		})
		s.WantError("Exec", err, helios.ErrNotCommitted)
		s.WantTried(stage.Insert, 1)
	})
}

// The driver does not ask for the transaction ID in a text with several statements, nor with
// ROLLBACK TO.
func TestTransactionIsNotResolvedAfterAStatementWithoutItsID(t *testing.T) {
	for _, text := range []string{"UPDATE t SET v = 1; UPDATE t SET v = 2", "ROLLBACK TO a"} {
		stage.Play(t, 2, "", func(s *stage.Stage) {
			err := lostAnswers["executed, and the server lives"].lose(s, func() error {
				tx, err := s.DB.Begin()
				if err != nil {
					return err
				}
				s.Exec(s.Context(), tx, "SAVEPOINT a")
				s.Exec(s.Context(), tx, stage.Insert)
				s.Exec(s.Context(), tx, text)
				return tx.Commit()
			})
			s.WantError(text, err, helios.ErrOutcomeUnknown)
		})
	}
}

func TestTransactionWithSavepointsIsResolved(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		err := lostAnswers["executed, and the server lives"].lose(s, func() error {
			tx, err := s.DB.Begin()
			if err != nil {
				return err
			}
			s.Exec(s.Context(), tx, "SAVEPOINT a")
			s.Exec(s.Context(), tx, stage.Insert)
			s.Exec(s.Context(), tx, "RELEASE a")
			return tx.Commit()
		})
		if err != nil {
			s.Errorf("Commit = %v", err)
		}
	})
}

// Some statements must run before the transaction takes its snapshot. The query for the transaction
// ID would take the snapshot, so it is sent later.
func TestTransactionWithStatementsBeforeItsSnapshotIsResolved(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		early := []string{"SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "SET LOCAL lock_timeout = '1s'", "LOCK TABLE t", "NOTIFY n"}
		for _, text := range early {
			s.Handle(text, pgfake.Reply{})
		}
		err := lostAnswers["executed, and the server lives"].lose(s, func() error {
			tx, err := s.DB.Begin()
			if err != nil {
				return err
			}
			for _, text := range early {
				s.Exec(s.Context(), tx, text)
			}
			if n := idQueries(s); n != 0 {
				s.Errorf("%d queries for the transaction ID before the first write, want none", n)
			}
			s.Exec(s.Context(), tx, stage.Insert)
			s.Exec(s.Context(), tx, early[1])
			if n := idQueries(s); n != 2 {
				s.Errorf("%d queries for the transaction ID, want 2", n)
			}
			return tx.Commit()
		})
		if err != nil {
			s.Errorf("Commit = %v", err)
		}
	})
}

// idQueries returns the number of queries for a transaction ID.
func idQueries(s *stage.Stage) int {
	n := 0
	for _, e := range s.Log() {
		if strings.Contains(e.SQL, "pg_current_xact_id_if_assigned") {
			n++
		}
	}
	return n
}

// To find out the outcome, the driver needs the transaction ID and a WAL position after all writes of
// the transaction. After an interrupted statement, this position is not known.
func TestTransactionIsNotResolvedAfterAnInterruptedStatement(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		err := lostAnswers["executed, and the server lives"].lose(s, func() error {
			tx, err := s.DB.Begin()
			if err != nil {
				return err
			}
			s.Exec(s.Context(), tx, stage.Insert)
			ctx, cancel := context.WithTimeout(s.Context(), stage.Trip+stage.Trip/4) // one round trip to prepare it
			defer cancel()
			_, err = tx.ExecContext(ctx, stage.Returning)
			s.WantError("Exec", err, context.DeadlineExceeded)
			time.Sleep(2 * stage.Trip) // the server executes it nevertheless
			return tx.Commit()
		})
		s.WantError("Commit", err, helios.ErrOutcomeUnknown)
	})
}

func TestResolvingACommitEndsWithTheContext(t *testing.T) {
	stage.Play(t, 1, "resolve=all&failover_wait=1h", func(s *stage.Stage) {
		s.ReadNode(s.Context(), s.DB)
		s.Node(1).Inject("COMMIT", 1, stage.Cut)
		ctx, cancel := context.WithTimeout(s.Context(), 4*time.Second)
		defer cancel()
		s.Within(4*time.Second, "Exec", func() {
			result := make(chan error, 1)
			go func() {
				_, err := s.DB.ExecContext(ctx, stage.Insert)
				result <- err
			}()
			s.Node(1).Refuse()
			s.WantError("Exec", <-result, helios.ErrOutcomeUnknown)
		})
	})
}

func TestResolvingACommitNeedsNoSecondConnection(t *testing.T) {
	stage.Play(t, 1, "resolve=all&pool_max_conns=1&max_dials=1", func(s *stage.Stage) {
		s.ReadNode(s.Context(), s.DB)
		s.Node(1).Inject("COMMIT", 2, stage.Cut)
		s.Exec(s.Context(), s.DB, stage.Insert)
		tx, err := s.DB.Begin()
		must.OK(s.T, err)
		s.Exec(s.Context(), tx, stage.Insert)
		if err := tx.Commit(); err != nil {
			s.Errorf("Commit = %v", err)
		}
		s.WantTried(stage.Insert, 2)
	})
}

func TestResolvingACommitOfAPinnedSessionNeedsNoSecondConnection(t *testing.T) {
	stage.Play(t, 1, "pool_max_conns=1&max_dials=1", func(s *stage.Stage) {
		conn := s.Session()
		defer conn.Close()
		s.Exec(s.Context(), conn, "SET x.y = '1'")
		tx, err := conn.BeginTx(s.Context(), nil)
		must.OK(s.T, err)
		s.Exec(s.Context(), tx, stage.Insert)
		s.Node(1).Inject("COMMIT", 1, stage.Cut)
		if err := tx.Commit(); err != nil {
			s.Errorf("Commit = %v", err)
		}
		_, err = conn.ExecContext(s.Context(), stage.Insert)
		s.WantError("Exec in the session that has lost its state", err, helios.ErrSessionLost)
	})
}

func TestSessionIsLostIfAResolvedWriteMayHaveSetItsState(t *testing.T) {
	const text = "SELECT app.configure()" // may have changed settings of the session
	stage.Play(t, 1, "resolve=all", func(s *stage.Stage) {
		s.Handle(text, pgfake.Reply{Columns: pgfake.Row("").Columns, Writes: true})
		conn := s.Session()
		defer conn.Close()
		s.Node(1).Inject("COMMIT", 1, stage.Cut)
		s.Exec(s.Context(), conn, text)
		_, err := conn.ExecContext(s.Context(), stage.Insert)
		s.WantError("Exec in the session that has lost its state", err, helios.ErrSessionLost)
	})
}

// n3 has replayed the commit, and n2 has not. n2 is promoted, and lacks the write. Before the write
// is retried, n3 replaces n2. On n3 the retry would execute the write a second time.
func TestWriteIsNotRetriedIfThePrimaryThatLacksItIsReplaced(t *testing.T) {
	stage.Play(t, 3, "resolve=all", func(s *stage.Stage) {
		s.ReadNode(s.Context(), s.DB)
		s.Node(2).StopReplay()
		s.Node(1).Inject("COMMIT", 1, pgfake.Fault{SyncWait: true})
		result := make(chan error, 1)
		go func() {
			_, err := s.DB.Exec(stage.Insert)
			result <- err
		}()
		time.Sleep(4 * stage.Trip)
		s.Node(1).Kill()
		time.Sleep(stage.Trip)
		s.Promote(s.Node(2))
		for s.Driver.Stats().Resolved == 0 {
			time.Sleep(time.Millisecond)
		}
		s.Node(2).Kill()
		s.Promote(s.Node(3))
		s.WantError("Exec", <-result, helios.ErrOutcomeUnknown)
		s.WantTried(stage.Insert, 1)
	})
}
