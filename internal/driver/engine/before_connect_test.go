package engine_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// Only the function of WithBeforeConnect knows how to reach the servers. So a connection that the
// driver makes without it fails.
func TestBeforeConnectAppliesToEveryConnection(t *testing.T) {
	errForgotten := errors.New("WithBeforeConnect was not called")
	forgotten := func(context.Context, string, string) (net.Conn, error) { return nil, errForgotten }
	var s *stage.Stage
	before := func(_ context.Context, config *pgx.ConnConfig) error {
		config.DialFunc = s.Dial
		return nil
	}
	stage.PlayPrepared(t, "15.18", 2, "", func(opened *stage.Stage) { s = opened }, func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		s.WantHealthy()
		s.Node(1).Reset() // the next connections are made while the cluster is known
		s.Node(2).Reset()
		s.Pass(time.Second)
		s.Exec(s.Context(), s.DB, stage.Insert)
		ctx, cancel := context.WithTimeout(s.Context(), time.Second)
		defer cancel()
		listening := false
		err := helios.Listen(ctx, s.DB, "jobs", func(context.Context, helios.Notification) error { listening = true; return nil })
		if !listening || errors.Is(err, errForgotten) {
			s.Errorf("Listen = %v before it has listened", err)
		}
	}, helios.WithDialFunc(forgotten), helios.WithBeforeConnect(before))
}

func TestErrorOfBeforeConnectReachesTheStatement(t *testing.T) {
	errSealed := errors.New("the vault is sealed")
	sealed := true
	before := func(context.Context, *pgx.ConnConfig) error {
		if sealed {
			return errSealed
		}
		return nil
	}
	stage.Play(t, 1, "probe_timeout=1s", func(s *stage.Stage) {
		_, err := s.DB.Exec(stage.Insert)
		s.WantError("Exec", err, errSealed)
		if !helios.SafeToRetry(err) || !strings.Contains(err.Error(), "WithBeforeConnect: the vault is sealed") {
			s.Errorf("Exec = %v, want an error that names WithBeforeConnect, with SafeToRetry", err)
		}
		sealed = false
		s.Exec(s.Context(), s.DB, stage.Insert)
	}, helios.WithBeforeConnect(before))
}

// slowToken returns an option whose function needs d, and counts how often it was cancelled.
func slowToken(d time.Duration, cancelled *atomic.Int32) helios.ClusterOption {
	return helios.WithBeforeConnect(func(ctx context.Context, _ *pgx.ConnConfig) error {
		select {
		case <-time.After(d):
			return nil
		case <-ctx.Done():
			cancelled.Add(1)
			return ctx.Err()
		}
	})
}

func TestBeforeConnectHasAllOfConnectTimeout(t *testing.T) {
	for params, d := range map[string]time.Duration{
		"":                                   1500 * time.Millisecond,
		"failover_wait=0":                    3 * time.Second,
		"connect_timeout=20":                 15 * time.Second,
		"connect_timeout=20&failover_wait=0": 8 * time.Second,
	} {
		t.Run(params, func(t *testing.T) {
			var cancelled atomic.Int32
			stage.Play(t, 2, params, func(s *stage.Stage) {
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.ReadNode(s.Context(), s.DB)
				s.Pass(d + time.Second)
				wantRead(s.Context(), s, s.DB, "the read", "n2")
				s.Node(1).Reset() // the prober must connect again, which says nothing about the node
				for range 2 * d / time.Second {
					s.Pass(time.Second)
					s.WantHealthy()
				}
				if n := cancelled.Load(); n != 0 {
					s.Errorf("the function was cancelled %d times", n)
				}
			}, slowToken(d, &cancelled))
		})
	}
}

func TestErrorsNameBeforeConnect(t *testing.T) {
	unreachable := helios.WithBeforeConnect(func(context.Context, *pgx.ConnConfig) error {
		return &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("connection refused")}
	})
	for name, tt := range map[string]struct {
		option   helios.ClusterOption
		deadline time.Duration
		want     string
	}{
		"too slow":            {slowToken(time.Hour, new(atomic.Int32)), time.Minute, "WithBeforeConnect: no result within connect_timeout (5s)"},
		"still running":       {slowToken(time.Hour, new(atomic.Int32)), 3 * time.Second, "WithBeforeConnect"},
		"service unreachable": {unreachable, time.Minute, "WithBeforeConnect: dial tcp"},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 1, "", func(s *stage.Stage) {
				ctx, cancel := context.WithTimeout(s.Context(), tt.deadline)
				defer cancel()
				if _, err := s.DB.ExecContext(ctx, stage.Insert); err == nil || !strings.Contains(err.Error(), tt.want) {
					s.Errorf("Exec = %v, want an error with %q", err, tt.want)
				}
			}, tt.option)
		})
	}
}
