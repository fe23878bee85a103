package outcome_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

func TestACommitGetsAllTheTimeThatTheCallerGives(t *testing.T) {
	for limit, want := range map[time.Duration]error{time.Hour: nil, time.Second: helios.ErrOutcomeUnknown} {
		stage.Play(t, 1, "", func(s *stage.Stage) {
			ctx, cancel := context.WithTimeout(s.Context(), limit)
			defer cancel()
			tx, err := s.DB.BeginTx(ctx, nil)
			if err != nil {
				s.Fatal(err)
			}
			s.Exec(ctx, tx, stage.Insert)
			s.Node(1).Inject("COMMIT", 1, pgfake.Fault{Delay: time.Minute})
			s.WantError("Commit", tx.Commit(), want)
			s.Pass(time.Minute)
		})
	}
}

// A transaction without an ID has written nothing. But a later read may write through a view.
func TestALostCommitOfATransactionWithoutAnID(t *testing.T) {
	const nothing = "UPDATE t SET v = 1 WHERE false"
	for last, want := range map[string]error{nothing: helios.ErrNotCommitted, stage.Where: helios.ErrOutcomeUnknown} {
		stage.Play(t, 2, "", func(s *stage.Stage) {
			s.Handle(nothing, pgfake.Reply{Tag: "UPDATE 0"})
			s.HandleFunc(func(_ *pgfake.Node, sql string) (pgfake.Reply, bool) {
				return pgfake.Row(nil, int64(1), nil, nil, "000000010000000000000001"), strings.Contains(sql, "pg_current_xact_id_if_assigned")
			})
			s.WantError(last, lostAnswers["executed, and the server lives"].lose(s, func() error {
				tx, err := s.DB.Begin()
				if err != nil {
					return err
				}
				s.Exec(s.Context(), tx, nothing)
				s.Exec(s.Context(), tx, last)
				return tx.Commit()
			}), want)
		})
	}
}

// With resolve=all, COMMIT is sent only after the transaction ID has arrived.
func TestAWriteThatFailsBeforeItsCommitIsSentHasNoEffect(t *testing.T) {
	stage.Play(t, 2, "resolve=all", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.ResetLog()
		s.Node(1).Inject(stage.Insert, 1, stage.NeverExecuted)
		defer stage.Later(4*stage.Trip, func() { stage.TakeOver(s) })()
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.WantTried(stage.Insert, 2)
		s.WantTried("COMMIT", 1)

		s.Node(2).Inject(stage.Insert, 1, pgfake.Fault{Delay: time.Second})
		ctx, cancel := context.WithTimeout(s.Context(), 3*stage.Trip)
		defer cancel()
		_, err := s.DB.ExecContext(ctx, stage.Insert)
		s.WantError("an interrupted write", err, helios.ErrNotCommitted)
		s.Pass(time.Minute)
		s.WantTried("COMMIT", 1)
	})
}
