package engine_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// shutDown is the error with which a server ends its connections when it is shut down.
var shutDown = pgfake.Fault{Err: &pgfake.Error{Severity: "FATAL", Code: fault.CodeAdminShutdown, Message: "terminating connection due to administrator command"}}

func TestWriteWithoutAnAnswerHasAnUnknownOutcome(t *testing.T) {
	for name, do := range map[string]func(s *stage.Stage) error{
		"Exec": func(s *stage.Stage) error {
			_, err := s.DB.Exec(stage.Returning)
			return err
		},
		"QueryRow": func(s *stage.Stage) error {
			return s.DB.QueryRow(stage.Returning).Scan(new(int))
		},
		"Query": func(s *stage.Stage) error {
			rows, err := s.DB.Query(stage.Returning)
			if err != nil {
				return err
			}
			for rows.Next() {
			}
			return errors.Join(rows.Err(), rows.Close())
		},
		"a prepared statement": func(s *stage.Stage) error {
			_, err := prepare(s, stage.Returning).Exec()
			return err
		},
		"Commit": func(s *stage.Stage) error {
			tx, err := s.DB.Begin()
			if err != nil {
				return err
			}
			s.Exec(s.Context(), tx, stage.Returning)
			return tx.Commit()
		},
		"a held session": func(s *stage.Stage) error {
			conn := s.Session()
			defer s.Finish(conn)
			s.Exec(s.Context(), conn, "SET application_name = 'mine'")
			_, err := conn.ExecContext(s.Context(), stage.Returning)
			return err
		},
	} {
		for _, when := range []string{stage.Returning, "COMMIT"} {
			if name == "Commit" && when == stage.Returning {
				continue // the transaction fails before its COMMIT
			}
			t.Run(name+" cut at "+when, func(t *testing.T) {
				stage.Play(t, 2, stage.Rare+"&resolve=off", func(s *stage.Stage) {
					s.Handle(stage.Returning, pgfake.Row(int64(7)))
					s.ReadNode(s.Context(), s.DB)
					s.Node(1).Inject(when, 1, stage.Cut)
					err := do(s)
					s.WantError(name, err, helios.ErrOutcomeUnknown)
					if helios.SafeToRetry(err) {
						s.Errorf("SafeToRetry(%v) = true", err)
					}
					if route, ok := errors.AsType[*helios.RouteError](err); !ok || route.Node != "n1:5432" || !route.Sent {
						s.Errorf("%v, want a *RouteError with Node=n1:5432 and Sent=true", err)
					}
					s.WantTried(stage.Returning, 1)
					s.Node(2).StopReplay()
					wantRead(s.Context(), s, s.DB, "a read after the write of unknown outcome", "n1")
				})
			})
		}
	}
}

func TestStatementsOutsideATransactionBlockAreNotRetried(t *testing.T) {
	for _, text := range []string{"CREATE TABLE u (v int)", "VACUUM t", "CALL p()", "UPDATE t SET v = 1; UPDATE t SET v = 2"} {
		t.Run(text, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				first, _, _ := strings.Cut(text, ";")
				s.Node(1).Inject(first, 1, stage.Cut)
				_, err := s.DB.Exec(text)
				s.WantError(text, err, helios.ErrOutcomeUnknown)
				s.WantTried(first, 1)
			})
		})
	}
}

func TestReadWithoutAnAnswerRunsOnAnotherNode(t *testing.T) {
	stage.Play(t, 3, stage.Rare, func(s *stage.Stage) {
		s.ReadNode(s.Context(), s.DB)
		s.Node(2).Inject(stage.Where, 0, stage.Cut)
		for range 10 {
			wantRead(s.Context(), s, s.DB, "the read", "n3")
		}
		s.Node(3).Inject(stage.Where, 0, stage.Cut)
		wantRead(s.Context(), s, s.DB, "the read", "n1")
		if s.Driver.Stats().Retries == 0 {
			s.Error("Retries = 0, want more")
		}
	})
}

// After two broken connections in a row, others may be about to break as well. The last retry
// therefore waits a moment.
func TestLastRetryOfAReadIsDelayed(t *testing.T) {
	stage.Play(t, 4, stage.Rare, func(s *stage.Stage) {
		replicas := s.Nodes()[1:]
		for _, n := range replicas {
			s.ReadNode(helios.Node(s.Context(), n.Name), s.DB)
		}
		for _, n := range replicas {
			remove := n.Inject(stage.Where, 0, stage.Cut)
			time.AfterFunc(2*stage.Trip+3*time.Millisecond, func() { remove(); n.Reset() })
		}
		s.Within(2*stage.Trip+engine.LastRetryPause+2*stage.Trip, "the read", func() { // the last attempt has to prepare the statement on a new connection
			if got := s.ReadNode(s.Context(), s.DB); got == "n1" {
				s.Errorf("the read went to %s, want a replica", got)
			}
		})
	})
}

// numbers returns an answer with n rows.
func numbers(n int) pgfake.Reply {
	reply := pgfake.Reply{Columns: []pgfake.Column{{Name: "v", OID: 20}}}
	for i := range n {
		reply.Rows = append(reply.Rows, []any{i})
	}
	return reply
}

// readAll reads rows until they end or fail, and counts them.
func readAll(s *stage.Stage, text string) (rows *sql.Rows, n int) {
	s.Helper()
	rows, err := s.DB.Query(text)
	must.OK(s.T, err)
	for rows.Next() {
		n++
	}
	return rows, n
}

func TestReadIsNotRetriedAfterItsFirstRow(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		const read = "SELECT v FROM many"
		s.Handle(read, numbers(10_000))
		s.Node(2).Inject(read, 1, pgfake.Fault{CutAfter: 20_000})
		rows, n := readAll(s, read)
		if rows.Err() == nil || n == 0 || n >= 10_000 {
			s.Errorf("%d rows, then %v, want some rows and an error", n, rows.Err())
		}
		if err := rows.Close(); err != nil && err.Error() != rows.Err().Error() {
			s.Error(err)
		}
		s.WantTried(read, 1)
	})
}

func TestStatementInATransactionIsNotRetried(t *testing.T) {
	for _, text := range []string{stage.Insert, stage.Where} {
		t.Run(text, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				tx, err := s.DB.Begin()
				must.OK(s.T, err)
				s.Exec(s.Context(), tx, "UPDATE t SET v = 1")
				s.Node(1).Inject(text, 1, stage.Cut)
				_, err = tx.Exec(text)
				s.WantError("Exec", err, helios.ErrSessionLost)
				s.WantError("Exec", err, helios.ErrNotCommitted)
				_, err = tx.Exec("UPDATE t SET v = 2")
				s.WantError("the next Exec", err, helios.ErrSessionLost)
				err = tx.Commit()
				s.WantError("Commit", err, helios.ErrNotCommitted)
				s.WantTried(text, 1)
				s.WantTried("UPDATE t SET v = 2", 0)
				s.Exec(s.Context(), s.DB, "UPDATE t SET v = 3")
			})
		})
	}
}

func TestWriteEndedByAShutdownIsNotCommitted(t *testing.T) {
	for _, text := range []string{stage.Insert, stage.Returning} {
		t.Run("retry=safe "+text, func(t *testing.T) {
			stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
				s.Handle(stage.Returning, pgfake.Row(int64(7)))
				s.Exec(s.Context(), s.DB, text)
				s.ResetLog()
				s.Node(1).Inject(text, 1, shutDown)
				s.Exec(s.Context(), s.DB, text)
				s.WantTried(text, 2)
				s.WantExecuted(text, "n1")
			})
		})
		t.Run("retry=off "+text, func(t *testing.T) {
			stage.Play(t, 1, stage.Rare+"&retry=off", func(s *stage.Stage) {
				s.Handle(stage.Returning, pgfake.Row(int64(7)))
				s.Node(1).Inject(text, 1, shutDown)
				_, err := s.DB.Exec(text)
				s.WantError("Exec", err, helios.ErrNotCommitted)
				if !helios.SafeToRetry(err) {
					s.Errorf("SafeToRetry(%v) = false", err)
				}
				s.WantTried(text, 1)
			})
		})
	}
	t.Run("Commit", func(t *testing.T) {
		stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
			tx, err := s.DB.Begin()
			must.OK(s.T, err)
			s.Exec(s.Context(), tx, stage.Insert)
			s.Node(1).Inject("COMMIT", 1, shutDown)
			s.WantError("Commit", tx.Commit(), helios.ErrNotCommitted)
			s.WantTried(stage.Insert, 1)
		})
	})
}

// A server that is shut down may send the rows of a statement and then end the connection before
// the commit.
func TestRowsOfAWriteAreReturnedAfterItsCommit(t *testing.T) {
	for name, fault := range map[string]pgfake.Fault{"shut down": shutDown, "not executed": stage.NeverExecuted} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 1, stage.Rare+"&resolve=all", func(s *stage.Stage) {
				s.Handle(stage.Returning, pgfake.Row(int64(7)))
				s.Exec(s.Context(), s.DB, stage.Returning)
				s.ResetLog()
				s.Node(1).Inject("COMMIT", 1, fault)
				if fault.Hang {
					time.AfterFunc(2*stage.Trip, s.Node(1).Reset)
				}
				if got := stage.One[int](s, s.Context(), s.DB, stage.Returning); got != 7 {
					s.Errorf("got %d, want 7", got)
				}
				s.WantTried(stage.Returning, 2)
			})
		})
	}
	for _, params := range []string{"", "&lsn=lazy", "&lsn=off&consistency=eventual"} {
		t.Run("a commit that fails"+params, func(t *testing.T) {
			stage.Play(t, 1, stage.Rare+params, func(s *stage.Stage) {
				s.Handle(stage.Returning, pgfake.Row(int64(7)))
				s.Node(1).Inject(stage.Returning, 1, pgfake.Fault{AtCommit: &pgfake.Error{Code: fault.CodeSerialization, Message: "could not serialize access"}})
				rows, err := s.DB.Query(stage.Returning)
				if err == nil {
					rows.Close()
				}
				if refused, ok := errors.AsType[*pgconn.PgError](err); !ok || refused.Code != fault.CodeSerialization {
					s.Errorf("Query = %v, want %s before any row", err, fault.CodeSerialization)
				}
			})
		})
	}
}

// Only answers of up to 64 KiB are buffered until the commit.
func TestRowsOfALongAnswerAreNotBuffered(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		s.Handle(stage.Returning, numbers(10_000))
		for _, cut := range []int{0, 100_000} {
			s.Node(1).Inject(stage.Returning, 1, pgfake.Fault{CutAfter: cut})
			rows, n := readAll(s, stage.Returning)
			if (cut == 0) != (n == 10_000) || (cut == 0) != (rows.Err() == nil) || n == 0 {
				s.Errorf("cut after %d bytes: %d rows, then %v", cut, n, rows.Err())
			}
			rows.Close()
		}
	})
}

func TestCommitInterruptedWhileWaitingForAStandbyHasAnUnknownOutcome(t *testing.T) {
	for name, tt := range map[string]struct{ end func(s *stage.Stage) }{
		"terminated":     {func(s *stage.Stage) { s.Node(1).Terminate() }},
		"connection cut": {func(s *stage.Stage) { s.Node(1).Reset() }},
	} {
		for _, how := range []string{"Exec", "Commit", "DDL"} {
			t.Run(name+" "+how, func(t *testing.T) {
				stage.Play(t, 1, stage.Rare+"&resolve=off", func(s *stage.Stage) {
					text := stage.Insert
					waiting := "COMMIT"
					if how == "DDL" {
						text, waiting = "CREATE TABLE u (v int)", "CREATE TABLE u (v int)"
					}
					s.Exec(s.Context(), s.DB, stage.Insert)
					s.Node(1).Inject(waiting, 1, pgfake.Fault{SyncWait: true})
					result := make(chan error, 1)
					go func() {
						if how != "Commit" {
							_, err := s.DB.Exec(text)
							result <- err
							return
						}
						tx, err := s.DB.Begin()
						if err == nil {
							_, err = tx.Exec(text)
						}
						if err == nil {
							err = tx.Commit()
						}
						result <- err
					}()
					time.Sleep(time.Second)
					tt.end(s)
					s.WantError(how, <-result, helios.ErrOutcomeUnknown)
					s.WantTried(text, map[bool]int{true: 2, false: 1}[text == stage.Insert])
				})
			})
		}
	}
}

func TestCommitWhoseWaitForAStandbyWasCancelledHasAnUnknownOutcome(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		warned := pgfake.Fault{Notices: []pgfake.Error{{Code: "01000", Message: "canceling wait for synchronous replication due to user request", Routine: "SyncRepWaitForLSN"}}}
		s.Node(1).Inject("COMMIT", 2, warned)
		_, err := s.DB.Exec(stage.Insert)
		s.WantError("Exec", err, helios.ErrOutcomeUnknown)
		tx, err := s.DB.Begin()
		must.OK(s.T, err)
		s.Exec(s.Context(), tx, stage.Insert)
		s.WantError("Commit", tx.Commit(), helios.ErrOutcomeUnknown)
		s.WantTried(stage.Insert, 2)
	})
}

// A deferred constraint or a serialization conflict may make the commit fail after the statement
// itself has succeeded.
func TestErrorOfTheCommitIsReturned(t *testing.T) {
	failsAtCommit := pgfake.Fault{AtCommit: &pgfake.Error{Code: fault.CodeSerialization, Message: "could not serialize access"}}
	held := func(text string) func(*stage.Stage) error {
		return func(s *stage.Stage) error {
			conn := s.Session()
			defer s.Finish(conn)
			s.Exec(s.Context(), conn, "SET application_name = 'mine'")
			_, err := conn.ExecContext(s.Context(), text)
			return err
		}
	}
	plain := func(text string) func(*stage.Stage) error {
		return func(s *stage.Stage) error { _, err := s.DB.Exec(text); return err }
	}
	for name, tt := range map[string]struct {
		fails string
		do    func(s *stage.Stage) error
	}{
		"Exec":                  {stage.Insert, plain(stage.Insert)},
		"QueryRow":              {stage.Returning, func(s *stage.Stage) error { return s.DB.QueryRow(stage.Returning).Scan(new(int)) }},
		"Stmt":                  {stage.Insert, func(s *stage.Stage) error { _, err := prepare(s, stage.Insert).Exec(); return err }},
		"a procedure":           {"CALL p()", plain("CALL p()")},
		"a DO block":            {"DO $$ $$", plain("DO $$ $$")},
		"DDL":                   {"CREATE TABLE u (v int)", plain("CREATE TABLE u (v int)")},
		"several statements":    {stage.Insert, plain("UPDATE t SET v = 1; " + stage.Insert)},
		"a pinned session":      {stage.Insert, held(stage.Insert)},
		"a pinned session's DO": {"DO $$ $$", held("DO $$ $$")},
		"Commit": {stage.Insert, func(s *stage.Stage) error {
			tx, err := s.DB.Begin()
			if err != nil {
				return err
			}
			s.Exec(s.Context(), tx, stage.Insert)
			return tx.Commit()
		}},
	} {
		for _, params := range []string{"lsn=eager", "lsn=lazy", "lsn=off&consistency=eventual"} {
			t.Run(name+" "+params, func(t *testing.T) {
				stage.Play(t, 2, stage.Rare+"&"+params, func(s *stage.Stage) {
					s.Handle(stage.Returning, pgfake.Row(int64(7)))
					before := s.Node(1).Position().LSN
					s.Node(1).Inject(tt.fails, 1, failsAtCommit)
					s.WantCode(name, tt.do(s), fault.CodeSerialization)
					s.WantTried(tt.fails, 1)
					if got := s.Node(1).Position().LSN; got != before {
						s.Error("something was committed")
					}
					s.Exec(s.Context(), s.DB, stage.Insert)
				})
			})
		}
	}
}

func TestCancelledStatementKeepsItsConnection(t *testing.T) {
	for name, tt := range map[string]struct {
		text string
		node int
		want error
		ctx  func(context.Context) (context.Context, context.CancelFunc)
	}{
		"deadline of a read":  {stage.Where, 2, context.DeadlineExceeded, after(500 * time.Millisecond)},
		"deadline of a write": {stage.Insert, 1, context.DeadlineExceeded, after(500 * time.Millisecond)},
		"cancelled read":      {stage.Where, 2, context.Canceled, cancelled(500 * time.Millisecond)},
		"cancelled write":     {stage.Insert, 1, context.Canceled, cancelled(500 * time.Millisecond)},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare+"&pool_max_conns=1", func(s *stage.Stage) {
				s.ReadNode(s.Context(), s.DB)
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.ResetLog()
				s.Node(tt.node).Inject(tt.text, 1, pgfake.Fault{Hang: true})
				ctx, cancel := tt.ctx(s.Context())
				defer cancel()
				s.Within(500*time.Millisecond, "the call", func() {
					_, err := s.DB.ExecContext(ctx, tt.text)
					s.WantError("Exec", err, tt.want)
					if unknown := errors.Is(err, helios.ErrOutcomeUnknown); unknown != (tt.text == stage.Insert) {
						s.Errorf("%v: outcome unknown = %v", err, unknown)
					}
				})
				time.Sleep(time.Second)
				s.Exec(s.Context(), s.DB, tt.text)
				s.ReadNode(s.Context(), s.DB)
				c := s.Node(tt.node).Counters()
				if replaced := s.Driver.Status().Nodes[tt.node-1].Conns.Dialed - 1; c.Cancels != 1 || replaced != 0 {
					s.Errorf("%d cancel requests and %d new connections in the pool, want 1 and none", c.Cancels, replaced)
				}
				s.WantExecuted(stage.Insert, map[bool][]string{true: {"n1"}, false: nil}[tt.text == stage.Insert]...)
				s.WantHealthy()
			})
		})
	}
}

// after returns a function that makes a context with the timeout d.
func after(d time.Duration) func(context.Context) (context.Context, context.CancelFunc) {
	return func(ctx context.Context) (context.Context, context.CancelFunc) { return context.WithTimeout(ctx, d) }
}

// cancelled returns a function that makes a context which is cancelled after d.
func cancelled(d time.Duration) func(context.Context) (context.Context, context.CancelFunc) {
	return func(ctx context.Context) (context.Context, context.CancelFunc) {
		ctx, cancel := context.WithCancelCause(ctx)
		timer := time.AfterFunc(d, func() { cancel(errors.New("the user left")) })
		return ctx, func() { timer.Stop(); cancel(nil) }
	}
}

func TestTransactionIsRolledBackWhenItsContextEnds(t *testing.T) {
	stage.Play(t, 1, stage.Rare+"&pool_max_conns=1", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		before := s.Node(1).Position().LSN
		s.ResetLog()
		ctx, cancel := context.WithTimeout(s.Context(), 500*time.Millisecond)
		defer cancel()
		tx, err := s.DB.BeginTx(ctx, nil)
		must.OK(s.T, err)
		s.Exec(ctx, tx, stage.Insert)
		s.Node(1).Inject("UPDATE*", 1, pgfake.Fault{Hang: true})
		_, err = tx.ExecContext(ctx, "UPDATE t SET v = 2")
		s.WantError("Exec", err, context.DeadlineExceeded)
		time.Sleep(time.Second)
		if err := tx.Commit(); err == nil {
			s.Error("Commit after the context's end succeeded")
		}
		s.ReadNode(s.Context(), s.DB)
		if got := s.Node(1).Position().LSN; got != before {
			s.Error("something was committed")
		}
		if got := s.Node(1).Counters().Opened; got != 0 {
			s.Errorf("%d new connections, want none", got)
		}
		s.WantHealthy()
	})
}

func TestConnectionIsReplacedIfACancelRequestIsIgnored(t *testing.T) {
	stage.Play(t, 1, "pool_max_conns=1&probe_interval=1h", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.ResetLog()
		s.Node(1).Hang()
		ctx, cancel := context.WithTimeout(s.Context(), 500*time.Millisecond)
		defer cancel()
		s.Within(500*time.Millisecond, "the call", func() {
			_, err := s.DB.ExecContext(ctx, stage.Insert)
			s.WantError("Exec", err, context.DeadlineExceeded)
		})
		time.Sleep(30 * time.Second)
		s.Node(1).Resume()
		s.Exec(s.Context(), s.DB, "UPDATE t SET v = 1")
		s.WantTried("UPDATE t SET v = 1", 1)
	})
}

func TestNodeThatRefusesConnectionsForAMomentIsNotDown(t *testing.T) {
	for name, tt := range map[string]struct{ full, free func(n *pgfake.Node) }{
		"too many connections": {
			func(n *pgfake.Node) { n.SetMaxConnections(1) }, // the prober uses it
			func(n *pgfake.Node) { n.SetMaxConnections(0) },
		},
		"starting up": {
			func(n *pgfake.Node) { n.RefuseStartup(&pgfake.Error{Severity: "FATAL", Code: fault.CodeCannotConnect}) },
			func(n *pgfake.Node) { n.RefuseStartup(nil) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				tt.full(s.Node(1))
				tt.full(s.Node(2))
				timer := time.AfterFunc(3*time.Second, func() { tt.free(s.Node(1)) })
				defer timer.Stop()
				begun := time.Now()
				s.Exec(s.Context(), s.DB, stage.Insert)
				if took := time.Since(begun); took < 3*time.Second || took > 4*time.Second {
					s.Errorf("the write took %v, want about 3s", took)
				}
				s.WantTried(stage.Insert, 1)
				wantRead(s.Context(), s, s.DB, "the read", "n1")
				s.WantHealthy()
				s.Node(1).RefuseStartup(&pgfake.Error{Severity: "FATAL", Code: fault.CodeTooMany})
				s.Node(1).Reset()
				begun = time.Now()
				_, err := s.DB.Exec(stage.Insert)
				if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || time.Since(begun) < 10*time.Second || !helios.SafeToRetry(err) {
					s.Errorf("a write on a full node: %v after %v, want the server's error after failover_wait (%+v)", err, time.Since(begun), pg)
				}
			})
		})
	}
}

func TestReadsAvoidAFullReplicaForAMoment(t *testing.T) {
	stage.Play(t, 3, stage.Rare, func(s *stage.Stage) {
		s.Node(2).RefuseStartup(&pgfake.Error{Severity: "FATAL", Code: fault.CodeTooMany})
		begun := time.Now()
		for range 100 {
			wantRead(s.Context(), s, s.DB, "the read", "n3")
		}
		took, errs := time.Since(begun), s.Driver.Status().Nodes[1].Conns.DialErrors
		if errs == 0 || errs > uint64(took/stage.HoldOff)+1 {
			s.Errorf("n2 refused %d connections in %v, want one every %v", errs, took, stage.HoldOff)
		}
		s.WantHealthy()
		s.Node(2).RefuseStartup(nil)
		time.Sleep(2 * stage.HoldOff)
		answers := map[string]int{}
		for range 100 {
			answers[s.ReadNode(s.Context(), s.DB)]++
		}
		if answers["n2"] < 20 {
			s.Errorf("after n2 accepted connections again, reads went to %v, want at least 20 on n2", answers)
		}
	})
}

func TestErrorOfAFullServerIsReturned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &stage.Stage{T: t, Cluster: pgfake.NewCluster(1)}
		defer s.Cluster.Close()
		s.AnswerProbes()
		s.Node(1).RefuseStartup(&pgfake.Error{Severity: "FATAL", Code: fault.CodeTooMany, Message: "sorry, too many clients already"})
		s.OpenDB("failover_wait=1s")
		defer s.CloseDB()
		_, err := s.DB.Exec(stage.Insert)
		s.WantError("Exec", err, helios.ErrNoPrimary)
		if err == nil || !strings.Contains(err.Error(), "too many clients") || !helios.SafeToRetry(err) {
			s.Errorf("Exec = %v, want the server's error, safe to retry", err)
		}
	})
}

func TestWrongPasswordIsReportedAtOnce(t *testing.T) {
	wrong := &pgfake.Error{Severity: "FATAL", Code: "28P01", Message: `password authentication failed for user "app"`}
	isReason := func(err error) bool { return fault.ConnectCode(err) == "28P01" }
	t.Run("changed while the cluster is watched", func(t *testing.T) {
		stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
			for _, node := range s.Nodes() {
				node.RefuseStartup(wrong)
			}
			wantRefusedAtOnce(s, isReason)
		})
	})
	t.Run("from the beginning", func(t *testing.T) {
		playRefused(t, stage.Rare, func(s *stage.Stage) {
			for _, node := range s.Nodes() {
				node.RefuseStartup(wrong)
			}
		}, isReason)
	})
}

// If no server meets a security requirement of the DSN, the driver returns the error at once, as for a
// wrong password. It does not wait for a primary.
func TestUnmetSecurityRequirementIsReportedAtOnce(t *testing.T) {
	for params, text := range map[string]string{
		"sslmode=require":         "server refused TLS connection",
		"channel_binding=require": "channel binding required",
	} {
		t.Run(params, func(t *testing.T) {
			playRefused(t, stage.Rare+"&"+params, func(*stage.Stage) {}, func(err error) bool {
				return strings.HasPrefix(err.Error(), "helios: node n1:5432: ") && strings.Contains(err.Error(), text) &&
					!strings.Contains(err.Error(), "\n")
			})
		})
	}
}

// playRefused opens a cluster of two nodes that refuse the driver: f makes them do so. It checks that
// every call returns the reason at once.
func playRefused(t *testing.T, params string, f func(s *stage.Stage), isReason func(error) bool) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &stage.Stage{T: t, Cluster: pgfake.NewCluster(2)}
		s.Latency = stage.Trip
		defer s.Cluster.Close()
		f(s)
		s.OpenDB(params)
		defer s.CloseDB()
		wantRefusedAtOnce(s, isReason)
	})
}

// wantRefusedAtOnce checks that every call fails at once. The error must give the reason, and must
// not contain the password.
func wantRefusedAtOnce(s *stage.Stage, isReason func(error) bool) {
	s.Helper()
	for what, do := range map[string]func() error{
		"write": func() error { _, err := s.DB.Exec(stage.Insert); return err },
		"read":  func() error { return s.DB.QueryRow(stage.Where).Scan(new(string)) },
		"ping":  func() error { return s.DB.Ping() },
		"transaction": func() error {
			tx, err := s.DB.Begin()
			if err != nil {
				return err
			}
			_, err = tx.Exec(stage.Insert)
			if e := tx.Rollback(); e != nil {
				s.Errorf("Rollback() = %v", e)
			}
			return err
		},
	} {
		s.Within(0, what, func() {
			err := do()
			switch {
			case err == nil || !isReason(err) || !helios.SafeToRetry(err):
				s.Errorf("%s = %v, want the reason of the refusal, safe to retry", what, err)
			case strings.Contains(err.Error(), "hush"):
				s.Errorf("the error contains the password: %v", err)
			}
		})
	}
}

func TestPostgreSQLErrorsAreReturnedUnwrapped(t *testing.T) {
	violation := pgfake.Fail("23505", "duplicate key value violates unique constraint")
	for name, tt := range map[string]struct {
		fault string
		do    func(s *stage.Stage) error
	}{
		"Exec": {stage.Returning, func(s *stage.Stage) error { _, err := s.DB.Exec(stage.Returning); return err }},
		"Query": {stage.Returning, func(s *stage.Stage) error {
			rows, err := s.DB.Query(stage.Returning)
			if err == nil {
				rows.Close()
			}
			return err
		}},
		"QueryRow": {stage.Returning, func(s *stage.Stage) error { return s.DB.QueryRow(stage.Returning).Scan(new(int)) }},
		"Stmt":     {stage.Returning, func(s *stage.Stage) error { _, err := prepare(s, stage.Returning).Exec(); return err }},
		"a deferred constraint of Exec": {"COMMIT", func(s *stage.Stage) error {
			_, err := s.DB.Exec(stage.Returning)
			return err
		}},
		"a deferred constraint of QueryRow": {"COMMIT", func(s *stage.Stage) error { return s.DB.QueryRow(stage.Returning).Scan(new(int)) }},
		"a deferred constraint of Commit": {"COMMIT", func(s *stage.Stage) error {
			tx, err := s.DB.Begin()
			if err != nil {
				return err
			}
			s.Exec(s.Context(), tx, stage.Returning)
			return tx.Commit()
		}},
		"Exec in a transaction": {stage.Returning, func(s *stage.Stage) error {
			tx, err := s.DB.Begin()
			if err != nil {
				return err
			}
			defer tx.Rollback()
			s.Exec(s.Context(), tx, stage.Insert)
			_, err = tx.Exec(stage.Returning)
			return err
		}},
		"the first Exec in a transaction": {stage.Returning, func(s *stage.Stage) error {
			tx, err := s.DB.Begin()
			if err != nil {
				return err
			}
			defer tx.Rollback()
			_, err = tx.Exec(stage.Returning)
			return err
		}},
		"a read on a replica": {stage.Where, func(s *stage.Stage) error { return s.DB.QueryRow(stage.Where).Scan(new(string)) }},
		"a pinned session": {stage.Returning, func(s *stage.Stage) error {
			conn := s.Session()
			defer s.Finish(conn)
			s.Exec(s.Context(), conn, "SET application_name = 'mine'")
			_, err := conn.ExecContext(s.Context(), stage.Returning)
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare+"&pool_max_conns=1", func(s *stage.Stage) {
				s.Handle(stage.Returning, pgfake.Row(int64(7)))
				s.ReadNode(s.Context(), s.DB)
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.ResetLog()
				before := s.Node(1).Position().LSN
				s.Node(1).Inject(tt.fault, 1, violation)
				s.Node(2).Inject(tt.fault, 1, violation)
				s.WantCode(name, tt.do(s), "23505")
				if got := s.Node(1).Position().LSN; got != before {
					s.Errorf("something was committed")
				}
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.ReadNode(s.Context(), s.DB)
				s.WantTried(stage.Returning, map[bool]int{true: 0, false: 1}[tt.fault == stage.Where])
				for _, node := range s.Nodes() {
					if got := node.Counters().Opened; got != 0 {
						s.Errorf("%d new connections to %s, want none", got, node.Name)
					}
				}
				s.WantHealthy()
			})
		})
	}
}

func TestFailedTransactionCannotBeCommitted(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		tx, err := s.DB.Begin()
		must.OK(s.T, err)
		s.Exec(s.Context(), tx, stage.Insert)
		s.Node(1).Inject("UPDATE*", 1, pgfake.Fail("23505", "duplicate"))
		if _, err := tx.Exec("UPDATE t SET v = 1"); err == nil {
			s.Error("the UPDATE succeeded, want an error")
		}
		_, err = tx.Exec(stage.Insert)
		s.WantCode("Exec in a failed transaction", err, "25P02")
		if err := tx.Commit(); err == nil {
			s.Error("a failed transaction was committed")
		}
		s.Exec(s.Context(), s.DB, stage.Insert)
	})
}

func TestBrokenIdleConnectionIsNotUsed(t *testing.T) {
	for name, end := range map[string]func(n *pgfake.Node){
		"terminated": (*pgfake.Node).Terminate, "reset": (*pgfake.Node).Reset,
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare+"&retry=off", func(s *stage.Stage) {
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.ReadNode(s.Context(), s.DB)
				for _, node := range s.Nodes() {
					end(node)
				}
				time.Sleep(stage.Trip)
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.ReadNode(s.Context(), s.DB)
				s.WantTried(stage.Insert, 2)
			})
		})
	}
}

func TestReadsSkipANodeThatIsDown(t *testing.T) {
	for name, fail := range map[string]func(n *pgfake.Node){
		"killed": (*pgfake.Node).Kill, "shut down": (*pgfake.Node).Shutdown, "refuses": func(n *pgfake.Node) { n.Refuse(); n.Reset() },
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 3, stage.Rare, func(s *stage.Stage) {
				for range 4 {
					s.ReadNode(s.Context(), s.DB)
				}
				fail(s.Node(2))
				for range 10 {
					wantRead(s.Context(), s, s.DB, "the read", "n3")
				}
			})
		})
	}
}

func TestTransactionIsNotCommittedIfItsFirstStatementIsLost(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		tx, err := s.DB.Begin()
		must.OK(s.T, err)
		s.Node(1).Inject(stage.Insert, 1, stage.Cut)
		_, err = tx.Exec(stage.Insert)
		s.WantError("Exec", err, helios.ErrNotCommitted)
		if errors.Is(err, helios.ErrOutcomeUnknown) || !helios.SafeToRetry(err) {
			s.Errorf("%v: nothing was committed, want it to be safe to retry", err)
		}
		if _, err := tx.Exec(stage.Insert); err == nil {
			s.Error("the transaction continued without its first statement")
		}
		s.WantError("Commit", tx.Commit(), helios.ErrNotCommitted)
		s.WantTried(stage.Insert, 1)
	})
}

func TestTransactionEndsIfItsFirstStatementTimesOut(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		ctx, cancel := context.WithTimeout(s.Context(), 300*time.Millisecond)
		defer cancel()
		tx, err := s.DB.Begin()
		must.OK(s.T, err)
		s.Node(1).Inject("UPDATE*", 1, pgfake.Fault{Hang: true})
		_, err = tx.ExecContext(ctx, "UPDATE t SET v = 1")
		s.WantError("Exec", err, context.DeadlineExceeded)
		if _, err := tx.Exec(stage.Insert); err == nil {
			s.Error("the transaction continued without its first statement")
		}
		if err := tx.Commit(); err == nil {
			s.Error("the transaction was committed without its first statement")
		}
		time.Sleep(time.Second) // the pool cancels the hanging statement
		s.WantExecuted(stage.Insert)
	})
}

func TestStatementSentWithAFailedBeginReturnsTheError(t *testing.T) {
	for _, text := range []string{stage.Insert, stage.Insert + "; " + stage.Insert} {
		t.Run(text, func(t *testing.T) {
			stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
				ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
				defer cancel()
				s.Node(1).Inject("BEGIN", 1, pgfake.Fail("53200", "out of memory"))
				tx, err := s.DB.BeginTx(ctx, nil)
				must.OK(s.T, err)
				_, err = tx.ExecContext(ctx, text)
				s.WantCode("Exec", err, "53200")
				if err := tx.Rollback(); err != nil {
					s.Error(err)
				}
				if text == stage.Insert {
					s.WantExecuted(stage.Insert)
				}
				s.Exec(ctx, s.DB, stage.Insert)
			})
		})
	}
}

func TestReadOnlySessionDoesNotFenceThePrimary(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		conn, other := s.Session(), s.Session()
		for range 2 {
			s.Exec(s.Context(), conn, stage.Insert)
			s.Exec(s.Context(), other, stage.Insert)
		}
		s.Exec(s.Context(), conn, "SET default_transaction_read_only = off")
		s.Exec(s.Context(), other, stage.Insert)
		s.Finish(other)
		for _, value := range []string{"on", "off", "on"} {
			s.Exec(s.Context(), conn, "SET default_transaction_read_only = "+value)
			s.Costs(1, "a write of another session", func() { s.Exec(s.Context(), s.DB, stage.Insert) })
		}
		_, err := conn.ExecContext(s.Context(), stage.Insert)
		s.WantCode("a write of the session itself", err, fault.CodeReadOnly)
		s.Costs(1, "a write of another session", func() { s.Exec(s.Context(), s.DB, stage.Insert) })
		s.Finish(conn)
		if got := s.Driver.Stats().Waits; got != 0 {
			s.Errorf("%d statements waited for a primary, want none", got)
		}
	})
}

func TestWriteThatWasOnlyPreparedIsSafeToRetry(t *testing.T) {
	hang := pgfake.Fault{AtParse: true, Hang: true}
	t.Run("connection lost", func(t *testing.T) {
		stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
			s.Node(1).Inject(stage.Insert, 1, hang)
			timer := time.AfterFunc(time.Second, s.Node(1).Reset)
			defer timer.Stop()
			s.Exec(s.Context(), s.DB, stage.Insert)
			s.WantExecuted(stage.Insert, "n1")
		})
	})
	t.Run("deadline", func(t *testing.T) {
		stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
			s.Node(1).Inject(stage.Insert, 1, hang)
			ctx, cancel := context.WithTimeout(s.Context(), time.Second)
			defer cancel()
			s.Within(time.Second, "Exec", func() {
				_, err := s.DB.ExecContext(ctx, stage.Insert)
				s.WantError("Exec", err, context.DeadlineExceeded)
				if errors.Is(err, helios.ErrOutcomeUnknown) || !helios.SafeToRetry(err) {
					s.Errorf("%v: nothing was executed, want it to be safe to retry", err)
				}
			})
			time.Sleep(time.Second)
			s.Exec(s.Context(), s.DB, stage.Insert)
			s.WantExecuted(stage.Insert, "n1")
		})
	})
}
