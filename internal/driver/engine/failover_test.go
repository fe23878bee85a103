package engine_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/driver/session"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
	"github.com/heliosdb/helios/router"
	"github.com/heliosdb/helios/wal"
)

func TestWriteRefusedByAFencedPrimaryRunsOnTheNewPrimary(t *testing.T) {
	t.Parallel() // one of the slowest tests
	for _, version := range []string{"15.18", "13.16"} {
		for name, write := range map[string]func(s *stage.Stage){
			"single statement":   func(s *stage.Stage) { s.Exec(s.Context(), s.DB, stage.Insert) },
			"several statements": func(s *stage.Stage) { s.Exec(s.Context(), s.DB, stage.Insert+"; "+stage.Insert) },
			"transaction":        func(s *stage.Stage) { transact(s, stage.Insert) },
		} {
			t.Run(version+" "+name, func(t *testing.T) {
				stage.PlayOn(t, version, 2, stage.Rare, func(s *stage.Stage) {
					s.Exec(s.Context(), s.DB, stage.Insert)
					s.Node(1).SetReadOnly(true)
					timer := time.AfterFunc(2*time.Second, func() { s.Promote(s.Node(2)) })
					defer timer.Stop()
					begun := time.Now()
					write(s)
					if took := time.Since(begun); took < 2*time.Second || took > 2500*time.Millisecond {
						s.Errorf("the write took %v, want little more than 2s", took)
					}
					if got := s.Executed(stage.Insert); len(got) < 2 || got[0] != "n1" || got[1] != "n2" {
						s.Errorf("the writes ran on %v, want n1 and then n2", got)
					}
				})
			})
		}
	}
}

// transact executes sql in a transaction of its own.
func transact(s *stage.Stage, sql string) {
	s.Helper()
	tx, err := s.DB.BeginTx(s.Context(), nil)
	must.OK(s.T, err)
	s.Exec(s.Context(), tx, sql)
	commit(s, tx)
}

// If the application itself has begun a read-only transaction, a refused write does not mean that
// the primary is fenced. The application gets the error at once. PostgreSQL 13 reports no role, so
// the driver must ask for it.
func TestWriteInAReadOnlyTransactionFailsAtOnce(t *testing.T) {
	for _, version := range []string{"15.18", "13.16"} {
		t.Run(version, func(t *testing.T) {
			stage.PlayOn(t, version, 2, stage.Rare, func(s *stage.Stage) {
				for _, level := range []sql.IsolationLevel{sql.LevelDefault, sql.LevelSerializable} {
					tx, err := s.DB.BeginTx(s.Context(), &sql.TxOptions{ReadOnly: true, Isolation: level})
					must.OK(s.T, err)
					begun := time.Now()
					if _, err := tx.Exec(stage.Insert); fault.ConnectCode(err) != fault.CodeReadOnly {
						s.Errorf("Exec = %v, want %s", err, fault.CodeReadOnly)
					}
					if took := time.Since(begun); took > 3*stage.Trip { // to prepare, to execute, and to ask for the role
						s.Errorf("the write took %v, want %v at most", took, 3*stage.Trip)
					}
					if _, err := tx.Exec("SELECT 1"); fault.ConnectCode(err) != "25P02" {
						s.Errorf("the next statement of the transaction = %v, want 25P02", err)
					}
					if err := tx.Rollback(); err != nil {
						s.Errorf("Rollback() = %v", err)
					}
				}
				s.WantHealthy()
			})
		})
	}
}

func TestWriteContinuesWhenTheFenceIsLifted(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Node(1).SetReadOnly(true)
		timer := time.AfterFunc(2*time.Second, func() { s.Node(1).SetReadOnly(false) })
		defer timer.Stop()
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.WantExecuted(stage.Insert, "n1", "n1")
		s.Within(stage.Trip, "the next write", func() { s.Exec(s.Context(), s.DB, stage.Insert) })
	})
}

func TestWritesWaitForAPrimaryForFailoverWait(t *testing.T) {
	t.Parallel() // one of the slowest tests
	for _, wait := range []time.Duration{0, 3 * time.Second, 10 * time.Second} {
		t.Run(wait.String(), func(t *testing.T) {
			stage.Play(t, 2, "failover_wait="+wait.String(), func(s *stage.Stage) {
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.Node(1).Kill()
				time.Sleep(3 * time.Second)
				s.Within(wait, "the write", func() {
					_, err := s.DB.Exec(stage.Insert)
					s.WantError("Exec", err, helios.ErrNoPrimary)
					if !helios.SafeToRetry(err) {
						s.Errorf("SafeToRetry(%v) = false", err)
					}
				})
				s.Within(wait, "the transaction", func() {
					tx, err := s.DB.Begin()
					must.OK(s.T, err)
					_, err = tx.Exec(stage.Insert)
					s.WantError("Exec", err, helios.ErrNoPrimary)
					if err := tx.Rollback(); err != nil {
						s.Error(err)
					}
				})
				s.WantTried(stage.Insert, 1)
				wantRead(s.Context(), s, s.DB, "a read without a primary", "n2")
			})
		})
	}
}

// If the position of a write is not known, only the primary can report it. If there is no primary,
// reads wait for one only if the write was acknowledged. Otherwise they run on a replica.
func TestReadsWithoutAPrimaryWaitOnlyForAcknowledgedWrites(t *testing.T) {
	t.Parallel() // one of the slowest tests
	unknownWrite := func(s *stage.Stage) {
		s.Node(1).Inject("COMMIT", 1, stage.Cut)
		_, err := s.DB.Exec("UPDATE t SET v = 1")
		s.WantError("Exec", err, helios.ErrOutcomeUnknown)
	}
	unknownTransaction := func(s *stage.Stage) {
		tx, err := s.DB.Begin()
		must.OK(s.T, err)
		s.Exec(s.Context(), tx, stage.Insert)
		s.Node(1).Inject("COMMIT", 1, stage.Cut)
		s.WantError("Commit", tx.Commit(), helios.ErrOutcomeUnknown)
	}
	for name, tt := range map[string]struct {
		params string
		write  func(s *stage.Stage)
		waits  bool
	}{
		"write of unknown outcome":               {"", unknownWrite, false},
		"transaction of unknown outcome":         {"", unknownTransaction, false},
		"acknowledged write of unknown position": {"&lsn=lazy", func(s *stage.Stage) { s.Exec(s.Context(), s.DB, stage.Insert) }, true},
		"both": {"&lsn=lazy", func(s *stage.Stage) {
			s.Exec(s.Context(), s.DB, stage.Insert)
			s.Node(1).Inject("UPDATE*", 1, stage.Cut)
			_, err := s.DB.Exec("UPDATE t SET v = 1")
			s.WantError("Exec", err, helios.ErrOutcomeUnknown)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, "resolve=off&failover_wait=2s"+tt.params, func(s *stage.Stage) {
				s.Exec(s.Context(), s.DB, "UPDATE t SET v = 0")
				s.ReadNode(s.Context(), s.DB) // with lsn=lazy, this finds out the position of the write
				tt.write(s)
				s.Node(1).Kill()
				time.Sleep(3 * time.Second)
				if !tt.waits {
					wantRead(s.Context(), s, s.DB, "the read", "n2")
					return
				}
				s.Within(2*time.Second, "the read", func() {
					s.WantError("QueryRow", s.DB.QueryRow(stage.Where).Scan(new(string)), helios.ErrNoPrimary)
				})
			})
		})
	}
}

func TestErrorHasOneLineWithoutRepetition(t *testing.T) {
	stage.Play(t, 1, "failover_wait=1s", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Node(1).Kill()
		time.Sleep(5 * time.Second)
		_, err := s.DB.Exec(stage.Insert)
		s.WantError("Exec", err, helios.ErrNoPrimary)
		text := err.Error()
		for _, once := range []string{"helios: ", "node n1:5432: ", "connection refused"} {
			if n := strings.Count(text, once); n != 1 {
				s.Errorf("%q contains %q %d times, want once", text, once, n)
			}
		}
		if strings.ContainsAny(text, "\n\t") {
			s.Errorf("%q has more than one line", text)
		}
	})
}

func TestWaitForAPrimaryEndsWithTheContext(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.Node(1).Kill()
		time.Sleep(3 * time.Second)
		ctx, cancel := context.WithTimeout(s.Context(), 700*time.Millisecond)
		defer cancel()
		s.Within(700*time.Millisecond, "the write", func() {
			_, err := s.DB.ExecContext(ctx, stage.Insert)
			s.WantError("Exec", err, context.DeadlineExceeded)
			s.WantError("Exec", err, helios.ErrNoPrimary)
			if !helios.SafeToRetry(err) || errors.Is(err, helios.ErrOutcomeUnknown) {
				s.Errorf("%v: want an error that is safe to retry, because nothing was sent", err)
			}
		})
	})
}

func TestWritesContinueAfterAFailover(t *testing.T) {
	t.Parallel() // one of the slowest tests
	stage.Play(t, 3, "", func(s *stage.Stage) {
		var clients sync.WaitGroup
		var mu sync.Mutex
		var failed []error
		ok := 0
		for range 8 {
			clients.Go(func() {
				for range 200 {
					_, err := s.DB.Exec(stage.Insert)
					mu.Lock()
					if err == nil {
						ok++
					} else {
						failed = append(failed, err)
					}
					mu.Unlock()
					time.Sleep(20 * time.Millisecond)
				}
			})
		}
		time.Sleep(2 * time.Second)
		s.Node(1).Kill()
		time.Sleep(300 * time.Millisecond)
		s.Promote(s.Node(2))
		clients.Wait()
		for _, err := range failed {
			if !errors.Is(err, helios.ErrOutcomeUnknown) {
				s.Errorf("a write failed with %v, want ErrOutcomeUnknown", err)
			}
		}
		if len(failed) > 8 {
			s.Errorf("%d writes failed, want at most one for each client", len(failed))
		}
		if got := len(s.Executed(stage.Insert)); got < ok || got > ok+len(failed) {
			s.Errorf("%d writes were executed, %d acknowledged and %d unknown", got, ok, len(failed))
		}
	})
}

func TestCommitOnALostPrimaryReturnsErrNotCommitted(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		tx, err := s.DB.Begin()
		must.OK(s.T, err)
		s.Exec(s.Context(), tx, stage.Insert)
		s.Node(1).Kill()
		s.Promote(s.Node(2))
		_, err = tx.Exec(stage.Insert)
		s.WantError("Exec", err, helios.ErrSessionLost)
		s.WantError("Commit", tx.Commit(), helios.ErrNotCommitted)
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.WantExecuted(stage.Insert, "n1", "n2")
	})
}

func TestCloseEndsStatementsAndSessions(t *testing.T) {
	stage.Play(t, 3, "", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.ReadNode(s.Context(), s.DB)
		conn := s.Session()
		s.Exec(s.Context(), conn, "SET application_name = 'mine'")
		rows, err := s.DB.Query(stage.Where)
		must.OK(s.T, err)
		s.Node(1).Inject("UPDATE*", 1, pgfake.Fault{Delay: 5 * time.Second})
		running := make(chan error, 2)
		go func() {
			_, err := s.DB.Exec("UPDATE t SET v = 1")
			running <- err
		}()
		time.Sleep(time.Second)
		s.Within(0, "Close", func() {
			if err := errors.Join(s.DB.Close(), s.Driver.Close()); err != nil {
				s.Errorf("Close() = %v", err)
			}
		})
		s.WantError("the running write", <-running, helios.ErrOutcomeUnknown)
		rows.Close()
		if _, err := conn.ExecContext(s.Context(), stage.Insert); err == nil {
			s.Error("a session executes a statement after db.Close()")
		}
		conn.Close()
		if _, err := s.DB.Exec(stage.Insert); err == nil {
			s.Error("Exec after db.Close() succeeded")
		}
		if _, err := s.Driver.Explain(s.Context(), stage.Where); !errors.Is(err, helios.ErrClosed) {
			s.Errorf("Explain after Close = %v, want ErrClosed", err)
		}
		if err := s.Driver.Close(); err != nil {
			s.Errorf("the second Close() = %v", err)
		}
		time.Sleep(5 * time.Second) // the server notices the closed connection when it answers
		synctest.Wait()
		for _, node := range s.Nodes() {
			if open := node.Counters().Open; open != 0 {
				s.Errorf("%s has %d open connections", node.Name, open)
			}
		}
	})
}

func TestCloseEndsTheWaitForAPrimary(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.Node(1).Kill()
		time.Sleep(3 * time.Second)
		waiting := make(chan error, 1)
		go func() {
			_, err := s.DB.Exec(stage.Insert)
			waiting <- err
		}()
		time.Sleep(time.Second)
		s.Within(0, "Close", func() { s.Driver.Close() })
		s.WantError("the write that waited", <-waiting, helios.ErrClosed)
	})
}

func TestWriteContinuesWhenAllNodesAreRestarted(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		for _, node := range s.Nodes() {
			node.Kill()
		}
		time.Sleep(5 * time.Second)
		timer := time.AfterFunc(2*time.Second, func() {
			for _, node := range s.Nodes() {
				node.Start()
			}
		})
		defer timer.Stop()
		begun := time.Now()
		s.Exec(s.Context(), s.DB, stage.Insert)
		if took := time.Since(begun); took > 3*time.Second {
			s.Errorf("the write took %v, want little more than the 2s until the nodes were restarted", took)
		}
		if got := s.ReadNode(s.Context(), s.DB); got == "" {
			s.Error("the read returned no node")
		}
	})
}

func TestReplicaForReadUsesTheStrategy(t *testing.T) {
	stage.Play(t, 3, stage.Rare, func(s *stage.Stage) {
		seen := map[string]int{}
		for range 10 {
			name, err := s.Driver.ReplicaForRead(s.Context(), router.RoundRobin)
			must.OK(s.T, err)
			seen[name]++
		}
		if seen["n2:5432"] != 5 || seen["n3:5432"] != 5 {
			s.Errorf("ReplicaForRead returned %v, want each replica 5 times", seen)
		}
	})
}

func TestFencedPrimaryStillAnswersReads(t *testing.T) {
	stage.Play(t, 1, "", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		stage.One[int64](s, s.Context(), s.DB, stage.Visible)
		s.Node(1).SetReadOnly(true)
		time.Sleep(2 * time.Second)
		s.Within(stage.Trip, "the read", func() {
			if got := wal.LSN(stage.One[int64](s, s.Context(), s.DB, stage.Visible)); got < s.Driver.Token().LSN {
				s.Errorf("the read saw the WAL up to %v, want at least %v", got, s.Driver.Token().LSN)
			}
		})
		_, err := s.DB.Exec(stage.Insert)
		s.WantError("a write", err, helios.ErrNoPrimary)
	})
}

func TestSessionOnAReplacedPrimaryIsLost(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		conn := s.Session()
		s.Exec(s.Context(), conn, "SET application_name = 'mine'")
		tx, err := s.DB.Begin()
		must.OK(s.T, err)
		s.Exec(s.Context(), tx, stage.Insert)
		s.Promote(s.Node(2)) // n1 keeps running as a primary
		time.Sleep(3 * time.Second)
		_, err = conn.ExecContext(s.Context(), stage.Insert)
		s.WantError("a write of the pinned session", err, helios.ErrSessionLost)
		s.WantError("Commit", tx.Commit(), helios.ErrNotCommitted)
		s.Finish(conn)
		before := s.Node(1).Position().LSN
		s.Exec(s.Context(), s.DB, stage.Insert)
		if got := s.Node(1).Position().LSN; got != before {
			s.Error("the replaced primary has executed a write")
		}
	})
}

func TestRoutingDoesNotAllocate(t *testing.T) {
	stage.Play(t, 129, stage.Rare, func(s *stage.Stage) {
		s.Ledger().Shared().Advance(session.Token{SystemID: s.SystemID, Timeline: 1, LSN: s.Node(1).Position().LSN})
		for text, want := range map[string]bool{stage.Where: true, stage.Insert: false} {
			decide, err := s.Engine().Decider(text)
			must.OK(s.T, err)
			if got := testing.AllocsPerRun(100, func() { decide() }); got != 0 {
				s.Errorf("%s: %v allocations, want none", text, got)
			}
			if replica, err := decide(); err != nil || replica != want || len(s.NodeSet().Routes().Replicas) != 128 {
				s.Errorf("%s goes to a replica: %t, %v, among %d replicas", text, replica, err, len(s.NodeSet().Routes().Replicas))
			}
		}
	})
}

func TestATransactionOfReadsAndSettingsHasNoUnknownOutcome(t *testing.T) {
	stage.Play(t, 2, "resolve=off", func(s *stage.Stage) {
		s.Warm()
		tx, err := s.DB.Begin()
		must.OK(s.T, err)
		s.Exec(s.Context(), tx, "SAVEPOINT a")
		s.ReadNode(s.Context(), tx)
		s.Node(1).Inject("COMMIT", 1, pgfake.Fault{Delay: time.Second})
		defer stage.Later(100*time.Millisecond, s.Node(1).Kill)()
		if err := tx.Commit(); errors.Is(err, helios.ErrOutcomeUnknown) {
			s.Errorf("Commit = %v", err)
		}
		s.Pass(time.Second) // the delayed session ends
	})
}
