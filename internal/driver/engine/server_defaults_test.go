package engine_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// default_transaction_read_only may be set for a role, for a database or in the DSN. It does
// not mean that the server refuses all writes.
func TestReadOnlyByDefaultDoesNotFenceThePrimary(t *testing.T) {
	for _, version := range []string{"15.18", "13.16"} {
		t.Run(version, func(t *testing.T) {
			stage.PlayOn(t, version, 2, stage.Rare+"&default_transaction_read_only=on", func(s *stage.Stage) {
				s.Node(1).Handle("SELECT mine()", pgfake.Row(int64(1)))
				stage.One[string](s, s.Context(), s.DB, "SHOW statement_timeout")
				stage.One[int](s, s.Context(), s.DB, "SELECT mine()")
				conn := s.Session()
				s.Exec(s.Context(), conn, "SET statement_timeout = '1s'")
				s.Finish(conn)
				for range 2 {
					_, err := s.DB.Exec(stage.Insert)
					s.WantCode("Exec", err, fault.CodeReadOnly)
				}
				tx, err := s.DB.Begin()
				must.OK(s.T, err)
				_, err = tx.Exec(stage.Insert)
				s.WantCode("Exec in a transaction", err, fault.CodeReadOnly)
				if err := tx.Rollback(); err != nil {
					s.Error(err)
				}
				if got := s.Driver.Stats().Waits; got != 0 {
					s.Errorf("%d statements waited for a primary", got)
				}
				s.WantHealthy()
			})
		})
	}
}

// A primary is fenced while default_transaction_read_only is on. PostgreSQL reports this
// setting when a connection is opened, and later only its changes. If a connection is opened
// during the fence, the refusal of a write therefore brings no new report.
func TestAFenceIsRecognizedOnAConnectionOpenedDuringIt(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Node(1).Reset()
		s.Node(1).SetReadOnly(true)
		timer := time.AfterFunc(time.Second, func() { s.Promote(s.Node(2)) })
		defer timer.Stop()
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.WantExecuted(stage.Insert, "n2")
	})
}

func TestShowRunsWhileThePrimaryRefusesWrites(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		s.Node(1).SetReadOnly(true)
		time.Sleep(3 * time.Second)
		synctest.Wait()
		s.Within(2*stage.Trip, "SHOW", func() { stage.One[string](s, s.Context(), s.DB, "SHOW statement_timeout") })
	})
}

// If a transaction has one snapshot, a replica may replay more WAL after the snapshot was
// taken. The position that it then reports is newer than the data that the read sees.
func TestReplayAfterTheSnapshotDoesNotProveThePosition(t *testing.T) {
	stage.Play(t, 2, stage.Rare+"&default_transaction_isolation=repeatable+read", func(s *stage.Stage) {
		type snapshot struct {
			syncs int
			lsn   int64
		}
		var mu sync.Mutex
		taken := map[int]snapshot{} // by connection
		s.HandleQuery(func(q pgfake.Query) (pgfake.Reply, bool) {
			if q.Node != s.Node(2) || q.Describing {
				return pgfake.Reply{}, false
			}
			mu.Lock()
			defer mu.Unlock()
			syncs := q.Node.Counters().Syncs
			switch {
			case strings.Contains(q.SQL, "'transaction_isolation'"):
				taken[q.Conn] = snapshot{syncs, int64(q.Node.Position().LSN)}
				q.Node.FollowImmediately()
				return pgfake.Reply{}, false
			case q.SQL == stage.Visible && taken[q.Conn].syncs == syncs && taken[q.Conn].lsn != 0:
				return pgfake.Row(taken[q.Conn].lsn), true
			default:
				return pgfake.Reply{}, false
			}
		})
		s.Seen(helios.Node(s.Context(), "n2"), s.DB)
		for range 5 {
			s.Node(2).StopReplay()
			s.Exec(s.Context(), s.DB, stage.Insert)
			if got, want := s.Seen(s.Context(), s.DB), s.Node(1).Position().LSN; got != want {
				s.Fatalf("a read after a write at %[2]s saw only %[1]s; log:\n%[3]s", got, want, s.Told())
			}
			time.Sleep(time.Second)
			synctest.Wait()
		}
		wantSomeOn(s, "n2", stage.Visible)
	})
}

// wantSomeOn checks that a node has executed a statement at least once.
func wantSomeOn(s *stage.Stage, node, text string) {
	s.Helper()
	if !slices.Contains(s.Executed(text), node) {
		s.Errorf("%s has not executed %s, so the test shows nothing", node, text)
	}
}

// PostgreSQL refuses serializable transactions on a standby. If sessions are serializable by
// default, a standby therefore refuses all their statements.
func TestReadsRunOnThePrimaryWhileSessionsAreSerializableByDefault(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		remove := s.Node(2).Inject("~.", 0, pgfake.Fault{Err: &pgfake.Error{
			Code: fault.CodeUnsupported, Message: "cannot use serializable mode in a hot standby", Routine: "GetSerializableTransactionSnapshot",
		}})
		want := func(node string, q stage.Queryer) {
			s.Helper()
			if got := s.ReadNode(s.Context(), q); got != node {
				s.Errorf("the read ran on %s, want %s", got, node)
			}
		}
		for range 3 {
			want("n1", s.DB)
		}
		tx := beginReadOnly(s, s.DB)
		want("n1", tx)
		commit(s, tx)
		remove()
		time.Sleep(engine.SerializableFor)
		synctest.Wait()
		want("n2", s.DB)
	})
}

func TestAReadAfterDDLDoesNotWaitForLocksOfReplay(t *testing.T) {
	const alter = "ALTER TABLE t ADD w int"
	for name, session := range map[string]func(context.Context) context.Context{
		"in the session of the DDL": func(ctx context.Context) context.Context { return ctx },
		"in another session":        func(ctx context.Context) context.Context { return helios.WithSession(ctx, helios.NewSession()) },
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				s.Warm(stage.Insert, alter)
				s.Node(2).StopReplay()
				defer s.Node(2).Inject(stage.Where, 0, pgfake.Fault{AtParse: true, Hang: true})()
				s.Exec(s.Context(), s.DB, alter)
				begun := time.Now()
				if got := s.ReadNode(session(s.Context()), s.DB); got != "n1" {
					s.Errorf("the read ran on %s, want n1", got)
				}
				if took := time.Since(begun); took > 3*stage.Trip+engine.ShortWait { // a failed proof on n2, then the first use of the statement on n1
					s.Errorf("the first read after DDL took %v; log:\n%s", took, s.Told())
				}
			})
		})
	}
}

// When a prepared statement is executed, it may have to wait for a lock that replay holds.
func TestAReplicaReportsItsPositionBeforeItWaitsForALock(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Warm(stage.Insert)
		s.Node(2).StopReplay()
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.ReadNode(s.Context(), s.DB)
		time.Sleep(time.Second)
		synctest.Wait()
		defer s.Node(2).Inject(stage.Where, 0, pgfake.Fault{Hang: true})()
		s.Within(2*stage.Trip+engine.ShortWait, "the read", func() { s.ReadNode(s.Context(), s.DB) })
	})
}
