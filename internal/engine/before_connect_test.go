package engine_test

import (
	"context"
	"errors"
	"net"
	"strings"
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
