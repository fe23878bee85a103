package engine_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

// A lostAnswer describes why a COMMIT gets no answer, and what happens to the cluster after that.
type lostAnswer struct {
	fault pgfake.Fault     // what happens to the COMMIT on n1
	then  func(s *stage)   // called while the caller of Commit or Exec waits
	want  map[string]error // by the value of the DSN key resolve; nil for success
}

// neverExecuted makes a COMMIT hang before its execution, until its connection ends.
var neverExecuted = pgfake.Fault{Hang: true}

// takeOver kills n1 and promotes n2.
func takeOver(s *stage) {
	s.Node(1).Kill()
	time.Sleep(trip)
	s.Promote(s.Node(2))
}

var lostAnswers = map[string]lostAnswer{
	"executed, and the server lives": {
		fault: cut,
		want:  map[string]error{"transactions": nil, "all": nil, "off": helios.ErrOutcomeUnknown},
	},
	"not executed, and the server lives": {
		fault: neverExecuted,
		then:  func(s *stage) { s.Node(1).Reset() },
		want:  map[string]error{"transactions": helios.ErrNotCommitted, "all": helios.ErrNotCommitted, "off": helios.ErrOutcomeUnknown},
	},
	"executed and replicated before a failover": {
		fault: cut,
		then:  takeOver,
		want:  map[string]error{"transactions": nil, "all": nil, "off": helios.ErrOutcomeUnknown},
	},
	"not executed before a failover": {
		fault: neverExecuted,
		then:  takeOver,
		want:  map[string]error{"transactions": helios.ErrNotCommitted, "all": helios.ErrNotCommitted, "off": helios.ErrOutcomeUnknown},
	},
	"executed, and lost in a failover": {
		fault: pgfake.Fault{SyncWait: true}, // n1 has committed, and does not answer
		then:  takeOver,
		want:  map[string]error{"transactions": helios.ErrNotCommitted, "all": helios.ErrNotCommitted, "off": helios.ErrOutcomeUnknown},
	},
	"executed, and the server crashed and came back": {
		fault: pgfake.Fault{SyncWait: true},
		then: func(s *stage) {
			s.Node(1).Kill()
			time.Sleep(trip)
			s.Node(1).Start()
		},
		want: map[string]error{"transactions": helios.ErrOutcomeUnknown, "all": helios.ErrOutcomeUnknown, "off": helios.ErrOutcomeUnknown},
	},
	"executed, and no other node is promoted": {
		fault: pgfake.Fault{SyncWait: true},
		then:  func(s *stage) { s.Node(1).Kill() },
		want:  map[string]error{"transactions": helios.ErrOutcomeUnknown, "all": helios.ErrOutcomeUnknown, "off": helios.ErrOutcomeUnknown},
	},
}

// lose calls do() and returns its result. The COMMIT that do() sends gets no answer. If the fault
// is SyncWait, n2 does not replay the commit.
func (tt lostAnswer) lose(s *stage, do func() error) error {
	s.node(s.Context(), s.db)
	if tt.fault.SyncWait {
		s.Node(2).StopReplay()
	}
	s.Node(1).Inject("COMMIT", 1, tt.fault)
	result := make(chan error, 1)
	go func() { result <- do() }()
	time.Sleep(4 * trip)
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
				play(t, 2, "resolve="+mode, func(s *stage) {
					own := helios.NewSession()
					ctx := helios.WithSession(s.Context(), own)
					err := tt.lose(s, func() error {
						tx, err := s.db.BeginTx(ctx, nil)
						if err != nil {
							return err
						}
						if _, err := tx.Exec(insert); err != nil {
							return err
						}
						return tx.Commit()
					})
					if !errors.Is(err, want) {
						s.Errorf("Commit = %v, want %v", err, want)
					}
					s.wantTried(insert, 1)
					if blind := stateOf(own).HasUnlocated(); blind != errors.Is(want, helios.ErrOutcomeUnknown) {
						s.Errorf("after %v the session's position is unknown: %t, want %t", err, blind, !blind)
					}
				})
			})
		}
	}
}

// After the rollback of a major upgrade, other transactions have the same IDs.
func TestOutcomeIsNotAskedOfAnotherSystem(t *testing.T) {
	play(t, 2, "resolve=all", func(s *stage) {
		exchanged := lostAnswer{fault: pgfake.Fault{SyncWait: true}, then: func(s *stage) {
			s.Node(1).Kill()
			s.Node(2).Kill()
			time.Sleep(10 * trip)
			s.SystemID++
			s.Node(2).Start()
			s.Promote(s.Node(2))
			s.Node(1).Start()
		}}
		err := exchanged.lose(s, func() error { _, err := s.db.ExecContext(s.Context(), insert); return err })
		if !errors.Is(err, helios.ErrOutcomeUnknown) || !strings.Contains(err.Error(), "another system identifier") {
			s.Errorf("Exec = %v, want an unknown outcome because of the system identifier", err)
		}
	})
}

func TestOutcomeOfASingleWriteIsResolved(t *testing.T) {
	for name, tt := range lostAnswers {
		t.Run(name, func(t *testing.T) {
			play(t, 2, "resolve=all", func(s *stage) {
				var affected int64
				err := tt.lose(s, func() error {
					result, err := s.db.Exec(insert)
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
				s.wantTried(insert, tries)
			})
		})
	}
}

func TestOutcomeOfASingleWriteIsResolvedWithEveryLSNMode(t *testing.T) {
	for _, mode := range []string{"lazy", "off&consistency=eventual"} {
		play(t, 2, "resolve=all&lsn="+mode, func(s *stage) {
			err := lostAnswers["executed, and the server lives"].lose(s, func() error {
				_, err := s.db.Exec(insert)
				return err
			})
			if err != nil {
				s.Errorf("lsn=%s: Exec = %v", mode, err)
			}
			s.wantTried(insert, 1)
		})
	}
}

func TestResolvedWriteReturnsItsRows(t *testing.T) {
	play(t, 2, "resolve=all", func(s *stage) {
		s.Handle(returning, pgfake.Row(int64(7)))
		s.node(s.Context(), s.db)
		s.Node(1).Inject("COMMIT", 1, cut)
		if got := one[int](s, s.Context(), s.db, returning); got != 7 {
			s.Errorf("got %d, want 7", got)
		}
		s.wantTried(returning, 1)
		if got := s.cluster.Stats().Resolved; got != 1 {
			s.Errorf("Resolved = %d, want 1", got)
		}
	})
	t.Run("on a connection that the session holds", func(t *testing.T) {
		play(t, 2, "resolve=all", func(s *stage) {
			s.Handle(returning, pgfake.Row(int64(7)))
			conn := s.session()
			defer conn.Close()
			s.exec(s.Context(), conn, "SET x.y = '1'")
			s.Node(1).Inject("COMMIT", 1, cut)
			if got := one[int](s, s.Context(), conn, returning); got != 7 {
				s.Errorf("got %d, want 7", got)
			}
			s.wantTried(returning, 1)
		})
	})
}

func TestErrNotCommittedIsReturnedIfRetryIsOff(t *testing.T) {
	play(t, 2, "resolve=all&retry=off", func(s *stage) {
		err := lostAnswers["not executed, and the server lives"].lose(s, func() error {
			_, err := s.db.Exec(insert)
			return err
		})
		s.wantError("Exec", err, helios.ErrNotCommitted)
		s.wantTried(insert, 1)
	})
}

// The driver does not ask for the transaction ID in a text with several statements, nor with
// ROLLBACK TO.
func TestTransactionIsNotResolvedAfterAStatementWithoutItsID(t *testing.T) {
	for _, text := range []string{"UPDATE t SET v = 1; UPDATE t SET v = 2", "ROLLBACK TO a"} {
		play(t, 2, "", func(s *stage) {
			err := lostAnswers["executed, and the server lives"].lose(s, func() error {
				tx, err := s.db.Begin()
				if err != nil {
					return err
				}
				s.exec(s.Context(), tx, "SAVEPOINT a")
				s.exec(s.Context(), tx, insert)
				s.exec(s.Context(), tx, text)
				return tx.Commit()
			})
			s.wantError(text, err, helios.ErrOutcomeUnknown)
		})
	}
}

func TestTransactionWithSavepointsIsResolved(t *testing.T) {
	play(t, 2, "", func(s *stage) {
		err := lostAnswers["executed, and the server lives"].lose(s, func() error {
			tx, err := s.db.Begin()
			if err != nil {
				return err
			}
			s.exec(s.Context(), tx, "SAVEPOINT a")
			s.exec(s.Context(), tx, insert)
			s.exec(s.Context(), tx, "RELEASE a")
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
	play(t, 2, "", func(s *stage) {
		early := []string{"SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "SET LOCAL lock_timeout = '1s'", "LOCK TABLE t", "NOTIFY n"}
		for _, text := range early {
			s.Handle(text, pgfake.Reply{})
		}
		err := lostAnswers["executed, and the server lives"].lose(s, func() error {
			tx, err := s.db.Begin()
			if err != nil {
				return err
			}
			for _, text := range early {
				s.exec(s.Context(), tx, text)
			}
			if n := s.idQueries(); n != 0 {
				s.Errorf("%d queries for the transaction ID before the first write, want none", n)
			}
			s.exec(s.Context(), tx, insert)
			s.exec(s.Context(), tx, early[1])
			if n := s.idQueries(); n != 2 {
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
func (s *stage) idQueries() int {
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
	play(t, 2, "", func(s *stage) {
		err := lostAnswers["executed, and the server lives"].lose(s, func() error {
			tx, err := s.db.Begin()
			if err != nil {
				return err
			}
			s.exec(s.Context(), tx, insert)
			ctx, cancel := context.WithTimeout(s.Context(), trip+trip/4) // one round trip to prepare it
			defer cancel()
			_, err = tx.ExecContext(ctx, returning)
			s.wantError("Exec", err, context.DeadlineExceeded)
			time.Sleep(2 * trip) // the server executes it nevertheless
			return tx.Commit()
		})
		s.wantError("Commit", err, helios.ErrOutcomeUnknown)
	})
}

func TestResolvingACommitEndsWithTheContext(t *testing.T) {
	play(t, 1, "resolve=all&failover_wait=1h", func(s *stage) {
		s.node(s.Context(), s.db)
		s.Node(1).Inject("COMMIT", 1, cut)
		ctx, cancel := context.WithTimeout(s.Context(), 4*time.Second)
		defer cancel()
		s.within(4*time.Second, "Exec", func() {
			result := make(chan error, 1)
			go func() {
				_, err := s.db.ExecContext(ctx, insert)
				result <- err
			}()
			s.Node(1).Refuse()
			s.wantError("Exec", <-result, helios.ErrOutcomeUnknown)
		})
	})
}

func TestResolvingACommitNeedsNoSecondConnection(t *testing.T) {
	play(t, 1, "resolve=all&pool_max_conns=1&max_dials=1", func(s *stage) {
		s.node(s.Context(), s.db)
		s.Node(1).Inject("COMMIT", 2, cut)
		s.exec(s.Context(), s.db, insert)
		tx, err := s.db.Begin()
		if err != nil {
			s.Fatal(err)
		}
		s.exec(s.Context(), tx, insert)
		if err := tx.Commit(); err != nil {
			s.Errorf("Commit = %v", err)
		}
		s.wantTried(insert, 2)
	})
}

func TestResolvingACommitOfAPinnedSessionNeedsNoSecondConnection(t *testing.T) {
	play(t, 1, "pool_max_conns=1&max_dials=1", func(s *stage) {
		conn := s.session()
		defer conn.Close()
		s.exec(s.Context(), conn, "SET x.y = '1'")
		tx, err := conn.BeginTx(s.Context(), nil)
		if err != nil {
			s.Fatal(err)
		}
		s.exec(s.Context(), tx, insert)
		s.Node(1).Inject("COMMIT", 1, cut)
		if err := tx.Commit(); err != nil {
			s.Errorf("Commit = %v", err)
		}
		_, err = conn.ExecContext(s.Context(), insert)
		s.wantError("Exec in the session that has lost its state", err, helios.ErrSessionLost)
	})
}

func TestSessionIsLostIfAResolvedWriteMayHaveSetItsState(t *testing.T) {
	const text = "SELECT app.configure()" // may have changed settings of the session
	play(t, 1, "resolve=all", func(s *stage) {
		s.Handle(text, pgfake.Reply{Columns: pgfake.Row("").Columns, Writes: true})
		conn := s.session()
		defer conn.Close()
		s.Node(1).Inject("COMMIT", 1, cut)
		s.exec(s.Context(), conn, text)
		_, err := conn.ExecContext(s.Context(), insert)
		s.wantError("Exec in the session that has lost its state", err, helios.ErrSessionLost)
	})
}

func TestResolvedDDLInvalidatesPreparedStatements(t *testing.T) {
	play(t, 1, "", func(s *stage) {
		before := s.engine().SchemaVersion()
		tx, err := s.db.Begin()
		if err != nil {
			s.Fatal(err)
		}
		s.exec(s.Context(), tx, "ALTER TABLE t ADD x int")
		s.Node(1).Inject("COMMIT", 1, cut)
		if err := tx.Commit(); err != nil {
			s.Errorf("Commit = %v", err)
		}
		if s.engine().SchemaVersion() == before {
			s.Error("other connections keep their prepared statements, want them to be invalid")
		}
	})
}

// n3 has replayed the commit, and n2 has not. n2 is promoted, and lacks the write. Before the write
// is retried, n3 replaces n2. On n3 the retry would execute the write a second time.
func TestWriteIsNotRetriedIfThePrimaryThatLacksItIsReplaced(t *testing.T) {
	play(t, 3, "resolve=all", func(s *stage) {
		s.node(s.Context(), s.db)
		s.Node(2).StopReplay()
		s.Node(1).Inject("COMMIT", 1, pgfake.Fault{SyncWait: true})
		result := make(chan error, 1)
		go func() {
			_, err := s.db.Exec(insert)
			result <- err
		}()
		time.Sleep(4 * trip)
		s.Node(1).Kill()
		time.Sleep(trip)
		s.Promote(s.Node(2))
		for s.cluster.Stats().Resolved == 0 {
			time.Sleep(time.Millisecond)
		}
		s.Node(2).Kill()
		s.Promote(s.Node(3))
		s.wantError("Exec", <-result, helios.ErrOutcomeUnknown)
		s.wantTried(insert, 1)
	})
}
