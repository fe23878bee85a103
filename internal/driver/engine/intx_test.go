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
	"github.com/heliosdb/helios/internal/driver/engine"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

func TestInTxRunsATransactionAgainOnlyIfItHadNoEffect(t *testing.T) {
	conflict := pgfake.Fault{Err: &pgfake.Error{Code: "40001", Message: "could not serialize access"}}
	for name, tt := range map[string]struct {
		statement string // where the fault happens
		times     int
		fault     pgfake.Fault
		opts      *sql.TxOptions
		attempts  int
		text      string // part of the error; "" for none
	}{
		"no fault":                                 {"", 0, pgfake.Fault{}, nil, 1, ""},
		"a serialization failure of a statement":   {stage.Insert, 2, conflict, nil, 3, ""},
		"a serialization failure of the commit":    {"COMMIT", 1, conflict, nil, 2, ""},
		"a deadlock":                               {stage.Insert, 1, pgfake.Fault{Err: &pgfake.Error{Code: "40P01"}}, nil, 2, ""},
		"a connection that breaks":                 {stage.Insert, 1, pgfake.Fault{Then: pgfake.Cut}, nil, 2, ""},
		"conflicts without end":                    {stage.Insert, 0, conflict, nil, engine.MaxTxAttempts, "the transaction failed 10 times"},
		"another error":                            {stage.Insert, 1, pgfake.Fault{Err: &pgfake.Error{Code: "23505"}}, nil, 1, "23505"},
		"a write in a read-only transaction":       {stage.Insert, 0, pgfake.Fault{Err: &pgfake.Error{Code: "25006"}}, &sql.TxOptions{ReadOnly: true}, 1, "25006"},
		"a primary that refuses writes for a time": {stage.Insert, 3, pgfake.Fault{Err: &pgfake.Error{Code: "25006"}}, nil, 4, ""},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
				if tt.statement != "" {
					defer s.Node(1).Inject(tt.statement, tt.times, tt.fault)()
				}
				attempts := 0
				err := helios.InTx(s.Context(), s.DB, tt.opts, func(ctx context.Context, tx *sql.Tx) error {
					attempts++
					if _, err := tx.ExecContext(ctx, stage.Where); err != nil { // so that the fault comes after the first statement
						return err
					}
					_, err := tx.ExecContext(ctx, stage.Insert)
					return err
				})
				switch {
				case attempts != tt.attempts:
					t.Errorf("InTx ran the function %d times, want %d; error %v", attempts, tt.attempts, err)
				case (err == nil) != (tt.text == ""), err != nil && !strings.Contains(err.Error(), tt.text):
					t.Errorf("InTx = %v, want an error with %q", err, tt.text)
				}
			})
		})
	}
}

func TestInTxDoesNotRepeatATransactionOfUnknownOutcome(t *testing.T) {
	stage.Play(t, 1, "resolve=off", func(s *stage.Stage) {
		s.Node(1).Inject("COMMIT", 1, pgfake.Fault{Then: pgfake.Cut})
		attempts := 0
		err := helios.InTx(s.Context(), s.DB, nil, func(ctx context.Context, tx *sql.Tx) error {
			attempts++
			_, err := tx.ExecContext(ctx, stage.Insert)
			return err
		})
		s.WantError("InTx", err, helios.ErrOutcomeUnknown)
		if attempts != 1 {
			t.Errorf("InTx ran the function %d times, want once", attempts)
		}
	})
}

func TestInTxWaitsForAPrimaryOnlyOnce(t *testing.T) {
	stage.Play(t, 1, "failover_wait=3s", func(s *stage.Stage) {
		s.Node(1).Kill()
		s.Pass(3 * time.Second)
		s.Within(3*time.Second, "the transaction", func() {
			err := helios.InTx(s.Context(), s.DB, nil, func(ctx context.Context, tx *sql.Tx) error {
				_, err := tx.ExecContext(ctx, stage.Insert)
				return err
			})
			s.WantError("InTx", err, helios.ErrNoPrimary)
		})
	})
}

func TestInTxRollsBackAfterAPanic(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		func() {
			defer func() {
				if got := recover(); got != "oops" {
					t.Errorf("InTx panicked with %v, want the value of the function", got)
				}
			}()
			helios.InTx(s.Context(), s.DB, nil, func(ctx context.Context, tx *sql.Tx) error {
				s.Exec(ctx, tx, stage.Insert)
				panic("oops")
			})
		}()
		synctest.Wait()
		if n := s.DB.Stats().InUse; n != 0 || len(s.Executed("ROLLBACK")) != 1 {
			t.Errorf("after the panic %d connections are in use, want none, and one ROLLBACK; log:\n%s", n, s.Told())
		}
	})
}

func TestInTxEndsWithItsContext(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		defer s.Node(1).Inject(stage.Insert, 0, pgfake.Fault{Err: &pgfake.Error{Code: "40001"}})()
		ctx, cancel := context.WithTimeout(s.Context(), 100*time.Millisecond)
		defer cancel()
		err := helios.InTx(ctx, s.DB, nil, func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, stage.Insert)
			return err
		})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("InTx = %v, want %v", err, context.DeadlineExceeded)
		}
	})
}

func TestAReadOnlyInTxRunsAgainUnlessItsSessionHasLostAWrite(t *testing.T) {
	for text, want := range map[string]error{stage.Where: nil, stage.Insert: helios.ErrWriteLost} {
		stage.Play(t, 2, "", func(s *stage.Stage) {
			own := helios.WithSession(s.Context(), helios.NewSession())
			s.Node(2).StopReplay()
			s.Exec(s.Context(), s.DB, stage.Insert)
			s.Exec(helios.Primary(own), s.DB, text)
			stage.TakeOver(s)
			s.Pass(2 * time.Second)
			s.WantError(text, helios.InTx(own, s.DB, &sql.TxOptions{ReadOnly: true}, func(ctx context.Context, tx *sql.Tx) error {
				return tx.QueryRowContext(ctx, stage.Where).Scan(new(string))
			}), want)
		})
	}
}
