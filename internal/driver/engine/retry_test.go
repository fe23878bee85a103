package engine_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// The SQLSTATEs below can mean that nothing was executed. But a DO block or a procedure may raise
// them after it has committed something.
func TestDoAndCallAreNotRetriedAfterAnError(t *testing.T) {
	raised := map[string]pgfake.Error{
		"a prepared statement of the application is missing":         {Code: fault.CodeNoStatement},
		"a prepared statement of the application is invalid":         {Code: fault.CodeUnsupported, Routine: "RevalidateCachedQuery"},
		"the application raises the code of a read-only transaction": {Code: fault.CodeReadOnly, Routine: "exec_stmt_raise"},
		"an object is not in the right state":                        {Code: fault.CodeNotPrerequisite},
		"an internal error":                                          {Code: fault.CodeInternal},
		"a conflict with another transaction":                        {Code: fault.CodeSerialization},
		"a deadlock":                                                 {Code: fault.CodeDeadlock},
		"the application raises the code of a shutdown":              {Code: fault.CodeAdminShutdown},
		"the application raises the code of a busy server":           {Code: fault.CodeCannotConnect},
		"the application raises the code of a full server":           {Code: fault.CodeTooMany},
		"the application raises the code of a crashed server":        {Code: "57P02"},
	}
	for name, refusal := range raised {
		for _, text := range []string{"DO $$ $$", "CALL p()", "CALL p($1)"} {
			t.Run(name+" "+text, func(t *testing.T) {
				stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
					args := []any{1}[:map[bool]int{true: 1}[text == "CALL p($1)"]]
					s.Exec(s.Context(), s.DB, text, args...)
					s.ResetLog()
					s.Node(1).Inject(text, 0, pgfake.Fault{Err: &refusal})
					_, err := s.DB.Exec(text, args...)
					s.WantCode(text, err, refusal.Code)
					s.WantTried(text, 1)
				})
			})
		}
	}
}

func TestReadSeesWhatATextHasCommittedBeforeItsError(t *testing.T) {
	for _, text := range []string{stage.Insert + "; COMMIT; SELECT broken", "DO 'BEGIN COMMIT; END'", "CALL p()"} {
		for _, lsn := range []string{"eager", "lazy"} {
			t.Run(text+" lsn="+lsn, func(t *testing.T) {
				stage.Play(t, 2, stage.Rare+"&lsn="+lsn, func(s *stage.Stage) {
					s.ReadNode(s.Context(), s.DB)
					s.Node(2).StopReplay()
					s.CommitElsewhere() // stands for the commit inside text, whose position the driver does not learn
					if got := s.ReadNode(s.Context(), s.DB); got != "n2" {
						s.Fatalf("the read before the text went to %s, want n2", got)
					}
					failing := text
					if text[0] == 'I' {
						failing = "SELECT broken"
					}
					s.Node(1).Inject(failing, 1, pgfake.Fail("22012", "division by zero"))
					_, err := s.DB.Exec(text)
					s.WantCode(text, err, "22012")
					if got := s.ReadNode(s.Context(), s.DB); got != "n1" {
						s.Errorf("the next read went to %s, want n1: n2 lacks the commit", got)
					}
				})
			})
		}
	}
}

// timedOut is the error with which PostgreSQL 17 ends a connection after transaction_timeout.
var timedOut = pgfake.Fault{Err: &pgfake.Error{Severity: "FATAL", Code: "25P04", Message: "terminating connection due to transaction timeout"}}

func TestErrorThatEndsTheConnectionIsReturned(t *testing.T) {
	for _, text := range []string{stage.Insert, stage.Where, "CREATE TABLE u (v int)", "DO $$ $$", "UPDATE t SET v = 1; " + stage.Insert} {
		t.Run(text, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				for _, n := range s.Nodes() {
					n.Inject(map[bool]string{true: stage.Insert, false: text}[text[0] == 'U'], 0, timedOut)
				}
				_, err := s.DB.Exec(text)
				s.WantCode(text, err, "25P04")
				if n := s.Tried(text); n > 1 {
					s.Errorf("%s was sent %d times, want 1", text, n)
				}
				s.WantHealthy()
			})
		})
	}
	t.Run("in a transaction", func(t *testing.T) {
		stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
			tx, err := s.DB.Begin()
			must.OK(s.T, err)
			s.Exec(s.Context(), tx, stage.Insert)
			s.Node(1).Inject("UPDATE*", 1, timedOut)
			_, err = tx.Exec("UPDATE t SET v = 1")
			s.WantError("Exec", err, helios.ErrNotCommitted)
			if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != "25P04" {
				s.Errorf("Exec = %v, want an error that wraps the server's", err)
			}
			s.WantError("Commit", tx.Commit(), helios.ErrNotCommitted)
		})
	})
	t.Run("at COMMIT", func(t *testing.T) {
		stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
			tx, err := s.DB.Begin()
			must.OK(s.T, err)
			s.Exec(s.Context(), tx, stage.Insert)
			s.Node(1).Inject("COMMIT", 1, timedOut)
			err = tx.Commit()
			s.WantError("Commit", err, helios.ErrNotCommitted)
			if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != "25P04" {
				s.Errorf("Commit = %v, want an error that wraps the server's", err)
			}
		})
	})
}

// A server that ends an idle connection may send its error as the answer to the next statement.
func TestStatementThatTheServerDidNotStartIsRetried(t *testing.T) {
	for _, code := range []string{"57P05", fault.CodeAdminShutdown} {
		for _, text := range []string{stage.Insert, stage.Where, "DO $$ $$", "CALL p()", "CREATE TABLE u (v int)"} {
			t.Run(code+" "+text, func(t *testing.T) {
				stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
					last := pgfake.Fault{AtBind: true, Err: &pgfake.Error{Severity: "FATAL", Code: code}}
					s.Node(1).Inject(text, 1, last)
					s.Node(2).Inject(text, 1, last)
					s.Exec(s.Context(), s.DB, text)
					s.WantTried(text, 1)
				})
			})
		}
	}
}

// A server may panic after it has written the commit.
func TestWriteEndedByAPanicHasAnUnknownOutcome(t *testing.T) {
	stage.Play(t, 1, stage.Rare+"&resolve=off", func(s *stage.Stage) {
		s.Node(1).Inject(stage.Insert, 1, pgfake.Fault{Err: &pgfake.Error{Severity: "PANIC", Code: "58030", Message: "could not write to file"}})
		_, err := s.DB.Exec(stage.Insert)
		s.WantError("Exec", err, helios.ErrOutcomeUnknown)
		if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != "58030" {
			s.Errorf("Exec = %v, want an error that wraps the server's", err)
		}
		s.WantTried(stage.Insert, 1)
	})
}

// If a read fails on the primary too, its error does not mean that standbys cannot run it. An example
// is a materialized view that was never refreshed.
func TestReadThatFailsOnAllNodesIsStillSentToReplicas(t *testing.T) {
	for _, code := range []string{fault.CodeNotPrerequisite, fault.CodeUnsupported, fault.CodeInternal} {
		t.Run(code, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				const read = "SELECT v FROM unfilled"
				s.Handle(read, pgfake.Row(int64(7)))
				for _, n := range s.Nodes() {
					n.Inject(read, 1, pgfake.Fail(code, "materialized view has not been populated"))
				}
				s.WantCode(read, s.DB.QueryRow(read).Scan(new(int)), code)
				s.ResetLog()
				stage.One[int](s, s.Context(), s.DB, read)
				s.WantExecuted(read, "n2")
			})
		})
	}
}

// The statements below change only the state of their connection. If the connection is lost, that
// state is gone too, so the statement can be sent again.
func TestSessionStatementIsRetriedAfterALostConnection(t *testing.T) {
	for _, text := range []string{"SET application_name = 'mine'", "RESET application_name", "SHOW search_path", "LISTEN news", "PREPARE p AS SELECT 1"} {
		t.Run(text, func(t *testing.T) {
			stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.Node(1).Inject(text, 1, stage.Cut)
				s.Exec(s.Context(), s.DB, text)
				s.WantTried(text, 2)
			})
		})
	}
	t.Run("PREPARE TRANSACTION", func(t *testing.T) {
		stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
			const text = "PREPARE TRANSACTION 'x'"
			s.Node(1).Inject(text, 1, stage.Cut)
			_, err := s.DB.Exec(text)
			s.WantError(text, err, helios.ErrOutcomeUnknown)
			s.WantTried(text, 1)
		})
	})
}

// The query for the outcome of a commit is repeated if it is cancelled or refused.
func TestResolvingACommitContinuesAfterAnError(t *testing.T) {
	for _, code := range []string{"57014", fault.CodeTooMany, "53200"} {
		t.Run(code, func(t *testing.T) {
			stage.Play(t, 1, stage.Rare+"&resolve=all", func(s *stage.Stage) {
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.Node(1).Inject("COMMIT", 1, stage.Cut)
				s.Node(1).Inject("SELECT pg_catalog.pg_xact_status*", 2, pgfake.Fail(code, "canceling statement due to user request"))
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.WantTried(stage.Insert, 2)
			})
		})
	}
}

// The server reports that the shutdown has interrupted the statement. Its outcome is unknown only if
// it may have committed something before.
func TestStatementEndedByAShutdownIsRetriedUnlessItMayHaveCommittedInPart(t *testing.T) {
	for text, again := range map[string]bool{
		"CREATE TABLE u (v int)":                                true,
		"GRANT SELECT ON t TO app":                              true,
		"DO 'BEGIN PERFORM f(); END'":                           true,
		"UPDATE t SET v = 1; UPDATE t SET v = 2":                true,
		"BEGIN; UPDATE t SET v = 1; UPDATE t SET v = 2; COMMIT": true,
		"UPDATE t SET v = 1; COMMIT; UPDATE t SET v = 2":        false,
		"DO 'BEGIN PERFORM f(); COMMIT; END'":                   false,
		"DO 'BEGIN CALL p(); END'":                              false,
		"CALL p()":                                              false,
		"VACUUM t":                                              false,
		"CREATE INDEX CONCURRENTLY i ON t (v)":                  false,
		"CREATE DATABASE d":                                     false,
		"UPDATE t SET v = 1; CALL p(); UPDATE t SET v = 2":      false,
	} {
		t.Run(text, func(t *testing.T) {
			stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
				s.Exec(s.Context(), s.DB, stage.Insert)
				last := text
				if strings.Contains(text, "; UPDATE t SET v = 2") {
					last = "UPDATE t SET v = 2"
				}
				s.Node(1).Inject(last, 1, shutDown)
				_, err := s.DB.Exec(text)
				if (again && err != nil) || (!again && !errors.Is(err, helios.ErrOutcomeUnknown)) {
					s.Errorf("Exec = %v", err)
				}
				s.WantTried(last, map[bool]int{true: 2, false: 1}[again])
			})
		})
	}
}

// The error may come from a function of the application, which raises the code of a conflict with
// recovery on every node.
func TestRecoveryConflictOnEveryReplicaIsReturned(t *testing.T) {
	for _, params := range []string{"replica_fallback=error", "target_session_attrs=standby"} {
		for n := 2; n <= 3; n++ {
			stage.Play(t, n, stage.Rare+"&"+params, func(s *stage.Stage) {
				for _, node := range s.Nodes()[1:] {
					node.Inject(stage.Where, 0, pgfake.Fail(fault.CodeSerialization, "canceling statement due to conflict with recovery"))
				}
				s.WantCode(params, s.DB.QueryRow(stage.Where).Scan(new(string)), fault.CodeSerialization)
				s.WantTried(stage.Where, n-1)
			})
		}
	}
}

func TestLostWriteInATransactionWrittenInSQLIsNotCommitted(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		conn := s.Session()
		defer s.Finish(conn)
		s.Exec(s.Context(), conn, "BEGIN")
		s.Exec(s.Context(), conn, "UPDATE t SET v = 1")
		s.Node(1).Inject(stage.Insert, 1, stage.Cut)
		_, err := conn.ExecContext(s.Context(), stage.Insert)
		s.WantError("Exec", err, helios.ErrSessionLost)
		s.WantError("Exec", err, helios.ErrNotCommitted)
		if errors.Is(err, helios.ErrOutcomeUnknown) {
			s.Errorf("%v: want no unknown outcome, because no COMMIT was sent", err)
		}
	})
}

// transaction_timeout may end the connection after the commit, during the driver's query for the
// position.
func TestErrorAfterTheCommitIsNotTheErrorOfTheStatement(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Node(1).Inject("SELECT pg_catalog.texteq*", 0, timedOut)
		s.Node(1).Inject("SELECT pg_catalog.pg_current_wal_flush_lsn()*", 0, timedOut)
		s.Exec(s.Context(), s.DB, stage.Insert)
		_, err := s.DB.Exec("DO 'BEGIN PERFORM f(); END'")
		s.WantError("DO", err, helios.ErrOutcomeUnknown)
		s.WantTried("DO 'BEGIN PERFORM f(); END'", 1)
	})
}
