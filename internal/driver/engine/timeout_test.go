package engine_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/testkit/pgfake"
)

func TestPgconnRecognizesTimeouts(t *testing.T) {
	play(t, 2, rare, func(s *stage) {
		for _, text := range []string{insert, where} {
			for _, n := range s.Nodes() {
				n.Inject(text, 1, pgfake.Fault{Hang: true})
			}
			ctx, cancel := context.WithTimeout(s.Context(), time.Second)
			_, err := s.db.ExecContext(ctx, text)
			cancel()
			s.wantError(text, err, context.DeadlineExceeded)
			if !pgconn.Timeout(err) || pgconn.SafeToRetry(err) {
				s.Errorf("%s: Timeout(%v) = %v and SafeToRetry = %v, want true and false", text, err, pgconn.Timeout(err), pgconn.SafeToRetry(err))
			}
		}
		ctx, cancel := context.WithCancel(s.Context())
		time.AfterFunc(time.Second, cancel)
		s.Node(1).Inject(insert, 1, pgfake.Fault{Hang: true})
		_, err := s.db.ExecContext(ctx, insert)
		s.wantError("Exec", err, context.Canceled)
		if pgconn.Timeout(err) {
			s.Errorf("Timeout(%v) = true for a context that was cancelled", err)
		}
		time.Sleep(time.Second) // the pool cancels the statement that hangs
		synctest.Wait()
	})
}
