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
)

// Only the function of WithBeforeConnect knows how to reach the servers. So a connection that the
// driver makes without it fails.
func TestBeforeConnectAppliesToEveryConnection(t *testing.T) {
	errForgotten := errors.New("WithBeforeConnect was not called")
	forgotten := func(context.Context, string, string) (net.Conn, error) { return nil, errForgotten }
	var s *stage
	before := func(_ context.Context, config *pgx.ConnConfig) error {
		config.DialFunc = s.Dial
		return nil
	}
	playPrepared(t, "15.18", 2, "", func(opened *stage) { s = opened }, func(s *stage) {
		s.exec(s.Context(), s.db, insert)
		s.wantHealthy()
		s.Node(1).Reset() // the next connections are made while the cluster is known
		s.Node(2).Reset()
		s.pass(time.Second)
		s.exec(s.Context(), s.db, insert)
		ctx, cancel := context.WithTimeout(s.Context(), time.Second)
		defer cancel()
		listening := false
		err := helios.Listen(ctx, s.db, "jobs", func(context.Context, helios.Notification) error { listening = true; return nil })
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
	play(t, 1, "probe_timeout=1s", func(s *stage) {
		_, err := s.db.Exec(insert)
		s.wantError("Exec", err, errSealed)
		if !helios.SafeToRetry(err) || !strings.Contains(err.Error(), "WithBeforeConnect: the vault is sealed") {
			s.Errorf("Exec = %v, want an error that names WithBeforeConnect, with SafeToRetry", err)
		}
		sealed = false
		s.exec(s.Context(), s.db, insert)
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
			play(t, 2, params, func(s *stage) {
				s.exec(s.Context(), s.db, insert)
				s.node(s.Context(), s.db)
				s.pass(d + time.Second)
				if got := s.node(s.Context(), s.db); got != "n2" {
					s.Errorf("the read went to %s, want n2", got)
				}
				s.Node(1).Reset() // the prober must connect again, which says nothing about the node
				for range 2 * d / time.Second {
					s.pass(time.Second)
					s.wantHealthy()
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
			play(t, 1, "", func(s *stage) {
				ctx, cancel := context.WithTimeout(s.Context(), tt.deadline)
				defer cancel()
				if _, err := s.db.ExecContext(ctx, insert); err == nil || !strings.Contains(err.Error(), tt.want) {
					s.Errorf("Exec = %v, want an error with %q", err, tt.want)
				}
			}, tt.option)
		})
	}
}
