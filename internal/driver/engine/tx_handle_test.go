package engine_test

import (
	"database/sql"
	"database/sql/driver"
	"errors"
	"testing"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// database/sql ends a transaction once. A program that uses the Conn itself may defer a Rollback, and
// begin the next transaction before that runs.
func TestAnEndedTransactionCannotEndTheNextOne(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		dc, err := s.Engine().NewConn()
		must.OK(s.T, err)
		defer dc.Close()
		write := func() driver.Tx {
			tx, err := dc.BeginTx(s.Context(), driver.TxOptions{})
			if err == nil {
				_, err = dc.ExecContext(s.Context(), stage.Insert, nil)
			}
			must.OK(s.T, err)
			return tx
		}
		first := write()
		must.OK(s.T, first.Commit())
		second := write()
		s.Costs(0, "ending the first transaction again", func() {
			if err := first.Rollback(); err != nil {
				s.Errorf("Rollback() after Commit = %v, want nil", err)
			}
			if err := first.Commit(); !errors.Is(err, sql.ErrTxDone) {
				s.Errorf("second Commit() = %v, want %v", err, sql.ErrTxDone)
			}
		})
		s.Costs(1, "the COMMIT of the second transaction", func() {
			if err := second.Commit(); err != nil {
				s.Errorf("Commit() of the second transaction = %v, want nil", err)
			}
		})
	})
}
