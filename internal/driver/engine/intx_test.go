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
		"a serialization failure of a statement":   {insert, 2, conflict, nil, 3, ""},
		"a serialization failure of the commit":    {"COMMIT", 1, conflict, nil, 2, ""},
		"a deadlock":                               {insert, 1, pgfake.Fault{Err: &pgfake.Error{Code: "40P01"}}, nil, 2, ""},
		"a connection that breaks":                 {insert, 1, pgfake.Fault{Then: pgfake.Cut}, nil, 2, ""},
		"conflicts without end":                    {insert, 0, conflict, nil, engine.MaxTxAttempts, "the transaction failed 10 times"},
		"another error":                            {insert, 1, pgfake.Fault{Err: &pgfake.Error{Code: "23505"}}, nil, 1, "23505"},
		"a write in a read-only transaction":       {insert, 0, pgfake.Fault{Err: &pgfake.Error{Code: "25006"}}, &sql.TxOptions{ReadOnly: true}, 1, "25006"},
		"a primary that refuses writes for a time": {insert, 3, pgfake.Fault{Err: &pgfake.Error{Code: "25006"}}, nil, 4, ""},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, 2, rare, func(s *stage) {
				if tt.statement != "" {
					defer s.Node(1).Inject(tt.statement, tt.times, tt.fault)()
				}
				attempts := 0
				err := helios.InTx(s.Context(), s.db, tt.opts, func(ctx context.Context, tx *sql.Tx) error {
					attempts++
					if _, err := tx.ExecContext(ctx, where); err != nil { // so that the fault comes after the first statement
						return err
					}
					_, err := tx.ExecContext(ctx, insert)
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
	play(t, 1, "resolve=off", func(s *stage) {
		s.Node(1).Inject("COMMIT", 1, pgfake.Fault{Then: pgfake.Cut})
		attempts := 0
		err := helios.InTx(s.Context(), s.db, nil, func(ctx context.Context, tx *sql.Tx) error {
			attempts++
			_, err := tx.ExecContext(ctx, insert)
			return err
		})
		s.wantError("InTx", err, helios.ErrOutcomeUnknown)
		if attempts != 1 {
			t.Errorf("InTx ran the function %d times, want once", attempts)
		}
	})
}

func TestInTxWaitsForAPrimaryOnlyOnce(t *testing.T) {
	play(t, 1, "failover_wait=3s", func(s *stage) {
		s.Node(1).Kill()
		s.pass(3 * time.Second)
		s.within(3*time.Second, "the transaction", func() {
			err := helios.InTx(s.Context(), s.db, nil, func(ctx context.Context, tx *sql.Tx) error {
				_, err := tx.ExecContext(ctx, insert)
				return err
			})
			s.wantError("InTx", err, helios.ErrNoPrimary)
		})
	})
}

func TestInTxRollsBackAfterAPanic(t *testing.T) {
	play(t, 1, rare, func(s *stage) {
		func() {
			defer func() {
				if got := recover(); got != "oops" {
					t.Errorf("InTx panicked with %v, want the value of the function", got)
				}
			}()
			helios.InTx(s.Context(), s.db, nil, func(ctx context.Context, tx *sql.Tx) error {
				s.exec(ctx, tx, insert)
				panic("oops")
			})
		}()
		synctest.Wait()
		if n := s.db.Stats().InUse; n != 0 || len(s.executed("ROLLBACK")) != 1 {
			t.Errorf("after the panic %d connections are in use, want none, and one ROLLBACK; log:\n%s", n, s.told())
		}
	})
}

func TestInTxEndsWithItsContext(t *testing.T) {
	play(t, 1, rare, func(s *stage) {
		defer s.Node(1).Inject(insert, 0, pgfake.Fault{Err: &pgfake.Error{Code: "40001"}})()
		ctx, cancel := context.WithTimeout(s.Context(), 100*time.Millisecond)
		defer cancel()
		err := helios.InTx(ctx, s.db, nil, func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, insert)
			return err
		})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("InTx = %v, want %v", err, context.DeadlineExceeded)
		}
	})
}
