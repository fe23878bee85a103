package engine_test

import (
	"context"
	"database/sql"
	"fmt"
	"testing"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

func TestAReadTakesOneRoundTrip(t *testing.T) {
	stage.Play(t, 3, stage.Rare, func(s *stage.Stage) {
		s.Warm()
		s.Costs(1, "read on a replica", func() { s.ReadNode(s.Context(), s.DB) })
		s.Costs(1, "read on the primary", func() { s.ReadNode(helios.Primary(s.Context()), s.DB) })
	})
}

func TestAReadAfterAWriteTakesOneRoundTrip(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Warm(stage.Insert)
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Costs(1, "read after a write", func() {
			wantRead(s.Context(), s, s.DB, "the read", "n2")
		})
	})
}

func TestAWriteAndItsPositionTakeOneRoundTrip(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Warm(stage.Insert)
		before := s.Driver.Token()
		s.Costs(1, "write", func() { s.Exec(s.Context(), s.DB, stage.Insert) })
		after := s.Driver.Token()
		if want := s.Node(1).Position(); after.LSN != want.LSN || after.Timeline != want.Timeline || after.SystemID != s.SystemID {
			s.Errorf("token %v after a write, want the position of its commit, %v", after, want)
		}
		if after.LSN <= before.LSN {
			s.Errorf("token %v after a write, %v before", after, before)
		}
	})
}

func TestATransactionOfNStatementsTakesNPlusOneRoundTrips(t *testing.T) {
	for _, n := range []int{1, 2, 5} {
		t.Run(fmt.Sprintf("n=%d", n), func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				transact := func() {
					tx, err := s.DB.BeginTx(s.Context(), nil)
					must.OK(s.T, err)
					for range n {
						s.Exec(s.Context(), tx, stage.Insert)
					}
					if err := tx.Commit(); err != nil {
						s.Fatalf("Commit() = %v", err)
					}
				}
				transact()
				s.Costs(n+1, "transaction", transact)
				if got, want := s.Driver.Token().LSN, s.Node(1).Position().LSN; got != want {
					s.Errorf("token at %v after the commit, want %v", got, want)
				}
			})
		})
	}
}

func TestAReadOnlyTransactionTakesNPlusOneRoundTrips(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		transact := func() {
			tx, err := s.DB.BeginTx(s.Context(), &sql.TxOptions{ReadOnly: true, Isolation: sql.LevelRepeatableRead})
			must.OK(s.T, err)
			for range 2 {
				if got := s.ReadNode(s.Context(), tx); got != "n2" {
					s.Errorf("the transaction runs on %s, want n2", got)
				}
			}
			if err := tx.Commit(); err != nil {
				s.Fatalf("Commit() = %v", err)
			}
		}
		s.Exec(s.Context(), s.DB, stage.Insert)
		transact()
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.Costs(3, "read-only transaction", transact)
	})
}

func TestTheFirstUseOfAStatementTakesAtMostTwoRoundTrips(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Warm(stage.Insert)
		s.Costs(2, "first use of a read", func() { stage.One[int](s, s.Context(), s.DB, "SELECT 41") })
		s.Costs(2, "first use of a write", func() { s.Exec(s.Context(), s.DB, "UPDATE t SET v = 2") })
		s.Costs(1, "second use of the write", func() { s.Exec(s.Context(), s.DB, "UPDATE t SET v = 2") })
	})
}

func TestAStatementOutsideATransactionBlockTakesOneRoundTrip(t *testing.T) {
	for _, text := range []string{"CREATE TABLE u (v int)", "CALL p()"} {
		t.Run(text, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				s.Warm(text)
				before := s.Driver.Token().LSN
				s.Costs(1, text, func() { s.Exec(s.Context(), s.DB, text) })
				got, want := s.Driver.Token().LSN, s.Node(1).Position().LSN
				if got != want || got <= before {
					s.Errorf("token at %v, want %v, above %v", got, want, before)
				}
			})
		})
	}
}

func TestAnEmptyTransactionTakesNoRoundTrip(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Costs(0, "empty transactions", func() {
			for _, end := range []func(*sql.Tx) error{(*sql.Tx).Commit, (*sql.Tx).Rollback} {
				tx, err := s.DB.BeginTx(s.Context(), nil)
				must.OK(s.T, err)
				if err := end(tx); err != nil {
					s.Error(err)
				}
			}
		})
	})
}

func TestLazyPositionIsReadWithTheNextRead(t *testing.T) {
	stage.Play(t, 2, stage.Rare+"&lsn=lazy", func(s *stage.Stage) {
		s.Warm(stage.Insert)
		s.ReadNode(s.Context(), s.DB)
		s.Costs(1, "write", func() { s.Exec(s.Context(), s.DB, stage.Insert) })
		s.Costs(1, "next read", func() {
			if got := s.ReadNode(s.Context(), s.DB); got != "n1" {
				s.Errorf("the read after the write went to %s, want the primary", got)
			}
		})
		if got, want := s.Driver.Token().LSN, s.Node(1).Position().LSN; got != want {
			s.Errorf("token at %v after the read, want %v", got, want)
		}
		s.Costs(1, "the read after that", func() {
			if got := s.ReadNode(s.Context(), s.DB); got != "n2" {
				s.Errorf("the second read went to %s, want a replica", got)
			}
		})
	})
}

func TestPingTakesOneRoundTrip(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		ping := func() {
			if err := s.DB.PingContext(s.Context()); err != nil {
				s.Errorf("Ping() = %v", err)
			}
		}
		ping()
		s.Costs(1, "ping", ping)
	})
}

func TestPrepareTakesNoRoundTrip(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		s.Warm(stage.Insert)
		var read, write *sql.Stmt
		s.Costs(0, "Prepare", func() { read, write = prepare(s, stage.Where), prepare(s, stage.Insert) })
		s.Costs(1, "read", func() {
			var name string
			if err := read.QueryRow().Scan(&name); err != nil || name != "n2" {
				s.Errorf("%q, %v, want n2", name, err)
			}
		})
		s.Costs(1, "write", func() {
			if _, err := write.Exec(); err != nil {
				s.Error(err)
			}
		})
		if got, want := s.Driver.Token().LSN, s.Node(1).Position().LSN; got != want {
			s.Errorf("token at %v after the write, want %v", got, want)
		}
	})
}

// prepare returns a prepared statement of the *sql.DB.
func prepare(s *stage.Stage, text string) *sql.Stmt {
	s.Helper()
	stmt, err := s.DB.PrepareContext(context.Background(), text)
	must.OK(s.T, err)
	return stmt
}

func TestARolledBackTransactionTakesNPlusOneRoundTrips(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		s.Warm(stage.Insert)
		token := s.Driver.Token()
		s.Costs(2, "transaction", func() {
			tx, err := s.DB.BeginTx(s.Context(), nil)
			must.OK(s.T, err)
			s.Exec(s.Context(), tx, stage.Insert)
			if err := tx.Rollback(); err != nil {
				s.Error(err)
			}
		})
		if got := s.Driver.Token(); got != token {
			s.Errorf("token %v after a rollback, %v before", got, token)
		}
	})
}
