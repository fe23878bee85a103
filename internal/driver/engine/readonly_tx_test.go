package engine_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// txBeginner is a *sql.DB or a *sql.Conn.
type txBeginner interface {
	BeginTx(ctx context.Context, opts *sql.TxOptions) (*sql.Tx, error)
}

// beginReadOnly begins a read-only transaction, which must not fail.
func beginReadOnly(s *stage.Stage, q txBeginner) *sql.Tx {
	s.Helper()
	tx, err := q.BeginTx(s.Context(), &sql.TxOptions{ReadOnly: true})
	if err != nil {
		s.Fatalf("BeginTx() = %v", err)
	}
	return tx
}

// commit ends a transaction that must not fail.
func commit(s *stage.Stage, tx *sql.Tx) {
	s.Helper()
	if err := tx.Commit(); err != nil {
		s.Errorf("Commit() = %v", err)
	}
}

// tryLock succeeds on every node. A lock on a replica is independent of the primary's locks.
const tryLock = "SELECT pg_try_advisory_xact_lock_shared(42)"

func TestFirstStatementChoosesTheNodeOfAReadOnlyTransaction(t *testing.T) {
	for text, want := range map[string]string{
		"SELECT v FROM t":                              "n2",
		"SET LOCAL statement_timeout = '1s'":           "n2",
		"SELECT set_config('app.tenant', 'a', true)":   "n2",
		"DECLARE c CURSOR FOR SELECT v FROM t":         "n2",
		tryLock:                                        "n1",
		"SELECT v FROM pg_locks":                       "n1",
		"SELECT last_value FROM s":                     "n1",
		"SELECT app.f(1)":                              "n1",
		"LOCK TABLE t IN SHARE MODE":                   "n1",
		"SET TRANSACTION SNAPSHOT '1'":                 "n1",
		"SET TRANSACTION ISOLATION LEVEL SERIALIZABLE": "n1",
		"SHOW application_name":                        "n1",
		"SELECT pg_backend_pid()":                      "n1",
	} {
		t.Run(text, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				for _, read := range []string{"SELECT v FROM *", "SELECT last_value*", "SELECT app.f*", tryLock} {
					s.Handle(read, pgfake.Row(int64(1)))
				}
				tx := beginReadOnly(s, s.DB)
				s.Exec(s.Context(), tx, text)
				if got := s.ReadNode(s.Context(), tx); got != want {
					s.Errorf("the transaction runs on %s, want %s", got, want)
				}
				commit(s, tx)
				s.WantExecuted(text, want)
				wantRead(s.Context(), s, s.DB, "the next read", "n2")
			})
		})
	}
}

func TestReadOnlyTransactionMovesToThePrimaryIfAReplicaRefusesItsFirstQuery(t *testing.T) {
	const read = "SELECT v FROM unlogged"
	for name, code := range map[string]string{
		"read only": fault.CodeReadOnly, "unsupported": fault.CodeUnsupported, "not ready": fault.CodeNotPrerequisite,
		"read only, after settings": fault.CodeReadOnly, "unsupported, after settings": fault.CodeUnsupported,
	} {
		settings := strings.Contains(name, "settings")
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				s.Handle(read, pgfake.Row(int64(7)))
				s.Node(2).Inject(read, 0, refusalInRecovery(code))
				for range 2 {
					tx := beginReadOnly(s, s.DB)
					if settings {
						s.Exec(s.Context(), tx, "SET LOCAL application_name = 'mine'")
					}
					if got := stage.One[int](s, s.Context(), tx, read); got != 7 {
						s.Errorf("got %d, want 7", got)
					}
					if got := s.ReadNode(s.Context(), tx); got != "n1" {
						s.Errorf("the transaction runs on %s, want n1", got)
					}
					commit(s, tx)
				}
				s.WantExecuted(read, "n1", "n1")
				if got := s.Driver.Stats().Learned; got != 1 {
					s.Errorf("Learned = %d, want 1", got)
				}
			})
		})
	}
}

func TestPrimaryOnlyStatementFailsInATransactionOnAReplica(t *testing.T) {
	for _, text := range []string{tryLock, "SELECT v FROM pg_locks", "LOCK TABLE t IN ROW SHARE MODE", "SELECT pg_backend_pid()"} {
		t.Run(text, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				s.Handle("SELECT v FROM pg_locks", pgfake.Row(int64(1)))
				s.Handle(tryLock, pgfake.Row(true))
				tx := beginReadOnly(s, s.DB)
				s.ReadNode(s.Context(), tx)
				_, err := tx.Exec(text)
				if err == nil || !strings.Contains(err.Error(), "node n2") || !strings.Contains(err.Error(), "helios.Primary") {
					s.Errorf("Exec = %v, want an error that names n2 and helios.Primary", err)
				}
				s.WantExecuted(text)
				if got := s.ReadNode(s.Context(), tx); got != "n2" {
					s.Errorf("the transaction continued on %s, want n2", got)
				}
				commit(s, tx)

				for want, ctx := range map[string]context.Context{"n1": helios.Primary(s.Context()), "n2": helios.Replica(s.Context())} {
					s.ResetLog()
					tx, err := s.DB.BeginTx(ctx, &sql.TxOptions{ReadOnly: true})
					if err != nil {
						s.Fatal(err)
					}
					s.ReadNode(s.Context(), tx)
					s.Exec(s.Context(), tx, text)
					commit(s, tx)
					s.WantExecuted(text, want)
				}
			})
		})
	}
}

// SET LOCAL does not choose the node. The next statement does.
func TestSettingsMoveWithTheTransactionToThePrimary(t *testing.T) {
	for _, text := range []string{tryLock, "SELECT app.f(1)", "LOCK TABLE t IN SHARE MODE"} {
		t.Run(text, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				s.Handle("SELECT app.f(1)", pgfake.Row(int64(1)))
				s.Handle(tryLock, pgfake.Row(true))
				tx := beginReadOnly(s, s.DB)
				s.Exec(s.Context(), tx, "SET LOCAL application_name = 'mine'")
				s.Exec(s.Context(), tx, "SELECT set_config('app.tenant', $1, true)", "a")
				s.Exec(s.Context(), tx, text)
				s.WantExecuted(text, "n1")
				for setting, want := range map[string]string{"application_name": "mine", "app.tenant": "a"} {
					if got := stage.One[string](s, s.Context(), tx, "SHOW "+setting); got != want {
						s.Errorf("%s = %q on the primary, want %q", setting, got, want)
					}
				}
				commit(s, tx)
			})
		})
	}
}

func TestSessionLeavesTheReplicaAfterItsReadOnlyTransaction(t *testing.T) {
	for _, text := range []string{"SET LOCAL application_name = 'mine'", "SELECT app.f(1)"} {
		for _, end := range []func(*sql.Tx) error{(*sql.Tx).Commit, (*sql.Tx).Rollback} {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				s.Handle("SELECT app.f(1)", pgfake.Row(int64(1)))
				conn := s.Session()
				tx := beginReadOnly(s, conn)
				s.ReadNode(s.Context(), tx)
				s.Exec(s.Context(), tx, text)
				if err := end(tx); err != nil {
					s.Errorf("the transaction ended with %v", err)
				}
				s.WantExecuted(text, "n2")
				s.Exec(s.Context(), conn, stage.Insert)
				s.WantExecuted(stage.Insert, "n1")
				s.Node(2).StopReplay()
				s.Exec(s.Context(), s.DB, stage.Insert)
				if got := s.ReadNode(s.Context(), conn); got != "n1" {
					s.Errorf("the read went to %s, want n1: n2 has not replayed the last write", got)
				}
				s.Finish(conn)
			})
		}
	}
}

func TestSessionIsLostIfItsSettingsAreOnAReplica(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		conn := s.Session()
		tx := beginReadOnly(s, conn)
		s.ReadNode(s.Context(), tx)
		s.Exec(s.Context(), tx, "SET application_name = 'mine'")
		commit(s, tx)
		_, err := conn.ExecContext(s.Context(), stage.Insert)
		s.WantError("a statement of the session", err, helios.ErrSessionLost)
		s.Finish(conn)
		s.Exec(s.Context(), s.DB, stage.Insert)
	})
}

func TestLocalSettingsTakeNoAdditionalRoundTrip(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		transact := func() {
			tx := beginReadOnly(s, s.DB)
			s.Exec(s.Context(), tx, "SELECT set_config('app.tenant', 'a', true)")
			if got := s.ReadNode(s.Context(), tx); got != "n2" {
				s.Errorf("the transaction runs on %s, want n2", got)
			}
			commit(s, tx)
		}
		transact()
		s.Costs(3, "read-only transaction", transact)
	})
}

func TestServerStatisticsAreReadOnThePrimary(t *testing.T) {
	const read = "SELECT v FROM pg_stat_activity"
	stage.Play(t, 3, stage.Rare+"&min_replicas=2", func(s *stage.Stage) {
		s.Node(3).Kill()
		s.NodeSet().ProbeAll()
		time.Sleep(time.Second)
		synctest.Wait()
		if _, err := s.DB.Exec(stage.Insert); !errors.Is(err, helios.ErrNoReplica) {
			s.Errorf("a write while a replica is missing = %v, want ErrNoReplica", err)
		}
		s.Handle(read, pgfake.Row(int64(7)))
		stage.One[int](s, s.Context(), s.DB, read)
		s.WantExecuted(read, "n1")
		s.WantExecuted("BEGIN")
		stage.One[int](s, helios.Replica(s.Context()), s.DB, read)
		if got := s.Executed(read); len(got) != 2 || got[1] == "n1" {
			s.Errorf("with a hint for replicas the read was executed on %v, want n1 and then a replica", got)
		}
		s.Node(1).Inject(read, 1, pgfake.Fault{Then: pgfake.Cut})
		if got := stage.One[int](s, s.Context(), s.DB, read); got != 7 {
			s.Errorf("after a lost connection got %d, want 7", got)
		}
	})
}
