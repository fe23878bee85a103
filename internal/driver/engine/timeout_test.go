package engine_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

func TestPgconnRecognizesTimeouts(t *testing.T) {
	stage.Play(t, 2, stage.Rare, func(s *stage.Stage) {
		for _, text := range []string{stage.Insert, stage.Where} {
			for _, n := range s.Nodes() {
				n.Inject(text, 1, pgfake.Fault{Hang: true})
			}
			ctx, cancel := context.WithTimeout(s.Context(), time.Second)
			_, err := s.DB.ExecContext(ctx, text)
			cancel()
			s.WantError(text, err, context.DeadlineExceeded)
			if !pgconn.Timeout(err) || pgconn.SafeToRetry(err) {
				s.Errorf("%s: Timeout(%v) = %v and SafeToRetry = %v, want true and false", text, err, pgconn.Timeout(err), pgconn.SafeToRetry(err))
			}
		}
		ctx, cancel := context.WithCancel(s.Context())
		time.AfterFunc(time.Second, cancel)
		s.Node(1).Inject(stage.Insert, 1, pgfake.Fault{Hang: true})
		_, err := s.DB.ExecContext(ctx, stage.Insert)
		s.WantError("Exec", err, context.Canceled)
		if pgconn.Timeout(err) {
			s.Errorf("Timeout(%v) = true for a context that was cancelled", err)
		}
		time.Sleep(time.Second) // the pool cancels the statement that hangs
		synctest.Wait()
	})
}
