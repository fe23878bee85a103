package engine_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// backendPID returns the process ID of the backend that answers.
func backendPID(s *stage.Stage, ctx context.Context, q stage.Queryer) int {
	s.Helper()
	return stage.One[int](s, ctx, q, "SELECT pg_backend_pid()")
}

func TestStateOnTheServerPinsTheSessionToItsConnection(t *testing.T) {
	for _, text := range []string{
		"SET application_name = 'mine'", "CREATE TEMP TABLE mine (v int)", "LISTEN news", "PREPARE mine AS SELECT 1",
		"SELECT pg_advisory_lock(1)", "DECLARE c CURSOR WITH HOLD FOR SELECT 1",
	} {
		t.Run(text, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				one, other := s.Session(), s.Session()
				s.Exec(s.Context(), one, text)
				pid := s.Node(1).Log()[len(s.Node(1).Log())-1].Conn
				for range 3 {
					s.Exec(s.Context(), other, stage.Insert)
					wantRead(s.Context(), s, one, "a read of the pinned session", "n1")
					s.Exec(s.Context(), one, stage.Insert)
				}
				for _, e := range s.Node(1).Log() {
					if e.SQL == stage.Where && e.Conn != pid {
						s.Errorf("a read of the pinned session ran on connection %d, want %d", e.Conn, pid)
					}
				}
				s.Finish(one)
				s.Finish(other)
			})
		})
	}
}

func TestSettingsWriteNothingThatReadsMustSee(t *testing.T) {
	for _, text := range []string{"SET work_mem = '8MB'", "RESET work_mem", "LISTEN news", "PREPARE mine AS SELECT 1"} {
		stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
			session := helios.NewSession()
			conn := s.Session()
			s.Exec(helios.WithSession(s.Context(), session), conn, text)
			if token := session.Token(); !token.IsZero() {
				s.Errorf("after %s the session's reads must see %v, want nothing", text, token)
			}
			if stage.StateOf(session).HasUnlocated() {
				s.Errorf("after %s the session has a write with an unknown position", text)
			}
			s.Finish(conn)
		})
	}
}

func TestSettingsAreResetForTheNextSession(t *testing.T) {
	stage.Play(t, 1, stage.Rare+"&pool_max_conns=1", func(s *stage.Stage) {
		conn := s.Session()
		s.Exec(s.Context(), conn, "SET application_name = 'mine'")
		s.Exec(s.Context(), conn, "UPDATE t SET v = $1", 7)
		if got := stage.One[string](s, s.Context(), conn, "SHOW application_name"); got != "mine" {
			s.Errorf("application_name = %q in the session that set it", got)
		}
		pid := backendPID(s, s.Context(), conn)
		s.Finish(conn)
		s.ResetLog()
		if got := stage.One[string](s, s.Context(), s.DB, "SHOW application_name"); got == "mine" {
			s.Error("the next session sees a setting of the previous one")
		}
		if got := backendPID(s, s.Context(), s.DB); got != pid {
			s.Errorf("the next session uses connection %d, want %d after a reset", got, pid)
		}
		s.Exec(s.Context(), s.DB, "UPDATE t SET v = $1", 8)
		if got := s.Node(1).Counters().Parses; got != 0 {
			s.Errorf("%d statements were prepared again after the reset, want none", got)
		}
		if log := s.Told(); strings.Contains(log, "DEALLOCATE") || strings.Contains(log, "DISCARD ALL") {
			s.Errorf("the reset drops prepared statements:\n%s", log)
		}
	})
}

func TestSessionWithoutStateIsNotReset(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		conn := s.Session()
		s.Exec(s.Context(), conn, stage.Insert)
		s.ReadNode(s.Context(), conn)
		s.Finish(conn)
		time.Sleep(time.Second)
		if log := s.Told(); strings.Contains(log, "RESET") {
			s.Errorf("a session without state was reset:\n%s", log)
		}
	})
}

func TestStatementsPreparedInSQLAreDeallocated(t *testing.T) {
	stage.Play(t, 1, stage.Rare+"&pool_max_conns=1", func(s *stage.Stage) {
		conn := s.Session()
		s.Exec(s.Context(), conn, stage.Insert)
		s.Exec(s.Context(), conn, "PREPARE mine AS SELECT 1")
		s.Exec(s.Context(), conn, "DEALLOCATE ALL")
		s.Exec(s.Context(), conn, stage.Insert)
		s.Finish(conn)
		time.Sleep(time.Second)
		s.WantExecuted("DEALLOCATE ALL", "n1")
		s.WantExecuted("deallocate all", "n1") // sent by pgx, which also forgets its own prepared statements
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.ReadNode(s.Context(), s.DB)
	})
}

func TestAdvisoryLockIsReleasedByTheBackendThatTookIt(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		for range 3 {
			conn := s.Session()
			if !stage.One[bool](s, s.Context(), conn, "SELECT pg_try_advisory_lock($1::int8)", 42) {
				s.Error("the lock was not taken")
			}
			s.Exec(s.Context(), s.DB, stage.Insert)
			if !stage.One[bool](s, s.Context(), conn, "SELECT pg_advisory_unlock($1::int8)", 42) {
				s.Error("the lock was not released")
			}
			s.Finish(conn)
		}
		taken := map[int]int{}
		for _, e := range s.Log() {
			if strings.Contains(e.SQL, "pg_try_advisory_lock") {
				taken[e.Conn]++
			}
			if strings.Contains(e.SQL, "pg_advisory_unlock(") {
				taken[e.Conn]--
			}
			if strings.Contains(e.SQL, "advisory") && e.Node != "n1" {
				s.Errorf("%s ran on %s", e.SQL, e.Node)
			}
		}
		for conn, n := range taken {
			if n != 0 {
				s.Errorf("connection %d has %d locks left", conn, n)
			}
		}
	})
}

func TestPinnedSessionStaysLostUntilItIsClosed(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		conn := s.Session()
		s.Exec(s.Context(), conn, "SET application_name = 'mine'")
		s.Node(1).Reset()
		for range 3 {
			_, err := conn.ExecContext(s.Context(), stage.Insert)
			s.WantError("Exec", err, helios.ErrSessionLost)
			err = conn.QueryRowContext(s.Context(), stage.Where).Scan(new(string))
			s.WantError("QueryRow", err, helios.ErrSessionLost)
		}
		if tx, err := conn.BeginTx(s.Context(), nil); err == nil {
			s.Errorf("BeginTx in a lost session succeeded; Rollback() = %v", tx.Rollback())
		} else {
			s.WantError("BeginTx", err, helios.ErrSessionLost)
		}
		s.WantExecuted(stage.Insert)
		s.Finish(conn)
		next := s.Session()
		s.Exec(s.Context(), next, stage.Insert)
		s.Finish(next)
	})
}

func TestTransactionWrittenInSQLStaysOnOneConnection(t *testing.T) {
	for _, end := range []string{"COMMIT", "ROLLBACK"} {
		t.Run(end, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				before := s.Node(1).Position().LSN
				conn := s.Session()
				s.Exec(s.Context(), conn, "BEGIN")
				s.Exec(s.Context(), conn, stage.Insert)
				wantRead(s.Context(), s, conn, "a read in the transaction", "n1")
				if got := s.Node(1).Position().LSN; got != before {
					s.Error("something was committed before the application's COMMIT")
				}
				s.Exec(s.Context(), conn, end)
				if got := s.Node(1).Position().LSN; (got > before) != (end == "COMMIT") {
					s.Errorf("after %s the primary is at %v, before at %v", end, got, before)
				}
				conns := map[int]bool{}
				for _, e := range s.Node(1).Log() {
					if slices.Contains([]string{"BEGIN", stage.Insert, stage.Where, end}, e.SQL) {
						conns[e.Conn] = true
					}
				}
				if len(conns) != 1 {
					s.Errorf("the transaction ran on %d connections", len(conns))
				}
				s.Finish(conn)
			})
		})
	}
}

func TestTransactionLeftOpenIsRolledBack(t *testing.T) {
	stage.Play(t, 1, stage.Rare+"&pool_max_conns=1", func(s *stage.Stage) {
		before := s.Node(1).Position().LSN
		conn := s.Session()
		s.Exec(s.Context(), conn, "BEGIN")
		s.Exec(s.Context(), conn, stage.Insert)
		s.Finish(conn)
		s.ReadNode(s.Context(), s.DB)
		if got := s.Node(1).Position().LSN; got != before {
			s.Error("the transaction was committed")
		}
		s.WantExecuted("ROLLBACK", "n1")
	})
}

func TestReadSeesATransactionWrittenInSQL(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Node(2).StopReplay()
		conn := s.Session()
		s.Exec(s.Context(), conn, "BEGIN")
		s.Exec(s.Context(), conn, stage.Insert)
		s.Exec(s.Context(), conn, "COMMIT")
		s.Finish(conn)
		wantRead(s.Context(), s, s.DB, "a read after the commit", "n1")
	})
}

func TestReadSeesATransactionWrittenAsOneText(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Node(2).StopReplay()
		s.Exec(s.Context(), s.DB, "BEGIN; "+stage.Insert+"; COMMIT")
		s.WantExecuted(stage.Insert, "n1")
		wantRead(s.Context(), s, s.DB, "a read after the commit", "n1")
	})
}

func TestIdleSessionsHoldNoSockets(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		const many = 10_000
		conns := make([]*sql.Conn, many)
		for i := range conns {
			conns[i] = s.Session()
		}
		for _, conn := range conns[:many/10] {
			s.ReadNode(s.Context(), conn)
		}
		for _, node := range s.Nodes() {
			if open := node.Counters().Open; open > 2 {
				s.Errorf("%s has %d open connections for %d idle sessions", node.Name, open, many)
			}
		}
		for _, conn := range conns {
			must.OK(s.T, conn.Close())
		}
	})
}

func TestStatementsWaitForAConnectionInOrder(t *testing.T) {
	stage.Play(t, 1, stage.Rare+"&pool_max_conns=3", func(s *stage.Stage) {
		s.Node(1).Inject("~^UPDATE", 0, pgfake.Fault{Delay: time.Second})
		var clients sync.WaitGroup
		for i := range 30 {
			clients.Go(func() {
				time.Sleep(time.Duration(i) * time.Millisecond)
				s.Exec(s.Context(), s.DB, fmt.Sprintf("UPDATE t SET v = %d", i))
			})
		}
		clients.Wait()
		if open := s.Node(1).Counters().Open; open > 3+2 { // plus that of the probe, and the spare one
			s.Errorf("%d connections are open, want 3", open)
		}
		var order []string
		for _, e := range s.Log() {
			if strings.HasPrefix(e.SQL, "UPDATE") {
				order = append(order, strings.TrimPrefix(e.SQL, "UPDATE t SET v = "))
			}
		}
		for i, v := range order {
			if v != fmt.Sprint(i) {
				s.Fatalf("statements were executed in the order %v, want the order of their calls", order)
			}
		}
	})
}

func TestWaitForAConnectionEndsWithTheContext(t *testing.T) {
	stage.Play(t, 1, stage.Rare+"&pool_max_conns=1", func(s *stage.Stage) {
		rows, err := s.DB.Query(stage.Where)
		must.OK(s.T, err)
		ctx, cancel := context.WithTimeout(s.Context(), 300*time.Millisecond)
		defer cancel()
		s.Within(300*time.Millisecond, "Exec", func() {
			_, err := s.DB.ExecContext(ctx, stage.Insert)
			s.WantError("Exec", err, context.DeadlineExceeded)
			if !helios.SafeToRetry(err) {
				s.Errorf("%v: nothing was sent, want it to be safe to retry", err)
			}
		})
		if err := rows.Close(); err != nil {
			s.Error(err)
		}
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.WantExecuted(stage.Insert, "n1")
	})
}

func TestRawGivesAccessToThePgxConnection(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Node(2).StopReplay()
		conn := s.Session()
		err := conn.Raw(func(dc any) error {
			raw := dc.(interface{ Raw() driver.Conn }).Raw()
			c, err := raw.(*helios.Conn).PgxConn(s.Context())
			if err != nil {
				return err
			}
			_, err = c.Exec(s.Context(), stage.Insert)
			return err
		})
		must.OK(s.T, err)
		s.WantExecuted(stage.Insert, "n1")
		s.Finish(conn)
		wantRead(s.Context(), s, s.DB, "a read after a write through pgx", "n1")
	})
}

func TestTransactionOfAPinnedSessionStaysOnItsConnection(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		conn := s.Session()
		s.Exec(s.Context(), conn, "SET application_name = 'mine'")
		pid := backendPID(s, s.Context(), conn)
		for _, readOnly := range []bool{false, true} {
			tx, err := conn.BeginTx(s.Context(), &sql.TxOptions{ReadOnly: readOnly})
			must.OK(s.T, err)
			if got := backendPID(s, s.Context(), tx); got != pid {
				s.Errorf("readOnly=%v: the transaction runs on connection %d, want %d", readOnly, got, pid)
			}
			commit(s, tx)
		}
		if got := stage.One[string](s, s.Context(), conn, "SHOW application_name"); got != "mine" {
			s.Errorf("application_name = %q after the transactions", got)
		}
		s.Finish(conn)
	})
}

func TestSetInATransactionPinsTheSession(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		conn := s.Session()
		tx, err := conn.BeginTx(s.Context(), nil)
		must.OK(s.T, err)
		s.Exec(s.Context(), tx, "SET application_name = 'mine'")
		must.OK(s.T, tx.Commit())
		if got := stage.One[string](s, s.Context(), conn, "SHOW application_name"); got != "mine" {
			s.Errorf("application_name = %q after the transaction that set it", got)
		}
		s.Finish(conn)
		if got := stage.One[string](s, s.Context(), s.DB, "SHOW application_name"); got == "mine" {
			s.Error("the next session sees a setting of the previous one")
		}
	})
}

func TestUnknownFunctionPinsTheSession(t *testing.T) {
	stage.Play(t, 2, stage.Rare+"&pool_max_conns=2", func(s *stage.Stage) {
		s.Handle("SELECT app.set_tenant($1)", pgfake.Row("done"))
		conn := s.Session()
		s.Exec(s.Context(), conn, "SELECT app.set_tenant($1)", "alice")
		if got := s.ReadNode(s.Context(), conn); got != "n1" {
			s.Errorf("a read of the session went to %s, want n1, where its tenant is set", got)
		}
		wantRead(s.Context(), s, s.DB, "a read of another session", "n2")
		s.Finish(conn)
		time.Sleep(time.Second)
		synctest.Wait()
		s.WantExecuted("RESET ALL", "n1")
	})
}

func TestBuiltInFunctionDoesNotPinTheSession(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Handle("SELECT nextval('s')", pgfake.Row(int64(1)))
		conn := s.Session()
		s.Exec(s.Context(), conn, "SELECT nextval('s')")
		s.Finish(conn)
		time.Sleep(time.Second)
		synctest.Wait()
		s.WantExecuted("RESET ALL")
	})
}
