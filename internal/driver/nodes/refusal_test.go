package nodes_test

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// writingHook returns a function for WithAfterConnect that replicas refuse.
func writingHook(ctx context.Context, conn *pgx.Conn) error {
	_, err := conn.Exec(ctx, stage.Insert)
	return err
}

func TestThePrimaryAnswersIfOnlyReplicasRefuseAfterConnect(t *testing.T) {
	for name, hook := range map[string]func(context.Context, *pgx.Conn) error{
		"error of the server": writingHook,
		"error of its own": func(ctx context.Context, conn *pgx.Conn) error {
			if err := writingHook(ctx, conn); err != nil {
				return errors.New(err.Error())
			}
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			var log strings.Builder
			var calls atomic.Int32
			var repaired atomic.Bool
			counting := func(ctx context.Context, conn *pgx.Conn) error {
				if calls.Add(1); repaired.Load() {
					return nil
				}
				return hook(ctx, conn)
			}
			stage.Play(t, 3, "catch_up=1s", func(s *stage.Stage) {
				for range 200 {
					if got := s.ReadNode(s.Context(), s.DB); got != "n1" {
						s.Fatalf("the read went to %s, want n1", got)
					}
				}
				if n := calls.Load(); n > 20 {
					s.Errorf("200 reads made %d connections, want at most 20", n)
				}
				if n := s.Driver.Status().Nodes[1]; n.Healthy || !strings.Contains(n.Reason, "25006") {
					s.Errorf("status of n2: healthy %t, reason %q; want the error of the function", n.Healthy, n.Reason)
				}
				s.Pass(time.Minute)
				tx, err := s.DB.BeginTx(s.Context(), &sql.TxOptions{ReadOnly: true})
				if err != nil {
					s.Fatal(err)
				}
				s.ReadNode(s.Context(), tx)
				if err := tx.Commit(); err != nil {
					s.Error(err)
				}
				repaired.Store(true)
				s.Pass(time.Minute)
				if got := s.ReadNode(s.Context(), s.DB); got == "n1" {
					s.Errorf("after the repair, the read went to %s, want a replica", got)
				}
			}, helios.WithAfterConnect(counting), helios.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))))
			if n := strings.Count(log.String(), "25006"); n != 2 {
				t.Errorf("the log has the error %d times, want once for each replica:\n%s", n, &log)
			}
		})
	}
}

func TestReadsThatCannotUseThePrimaryGetTheErrorOfAfterConnect(t *testing.T) {
	for _, params := range []string{"replica_fallback=error", "target_session_attrs=standby"} {
		t.Run(params, func(t *testing.T) {
			stage.Play(t, 3, params, func(s *stage.Stage) {
				for range 3 {
					if _, err := s.DB.Exec(stage.Where); err == nil || !strings.Contains(err.Error(), "25006") {
						s.Errorf("the read = %v, want the error of the function", err)
					}
				}
			}, helios.WithAfterConnect(writingHook))
		})
	}
}

// The replica has not replayed a new password, or has another pg_hba.conf. The prober is still connected.
func TestAnotherNodeAnswersIfAReplicaRefusesTheLogin(t *testing.T) {
	for params, want := range map[string]string{"": "n3", "replica_fallback=error": "n3"} {
		t.Run(params, func(t *testing.T) {
			stage.Play(t, 3, params, func(s *stage.Stage) {
				s.Node(2).RefuseStartup(&pgfake.Error{Code: "28P01", Message: "password authentication failed"})
				for range 20 {
					if got := s.ReadNode(s.Context(), s.DB); got != want {
						s.Errorf("the read went to %s, want %s", got, want)
					}
				}
			})
		})
	}
}
