package tracker

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/internal/wait"
)

func TestTheStatusTellsAHealthyTrackerFromALateOrForeignOne(t *testing.T) {
	playStream(t, false, func(ctx context.Context, s *streamScene) {
		f := s.follow(ctx, func() uint32 { return database })
		want := func(got Status, state, reason string) {
			t.Helper()
			if got.State != state || !strings.Contains(got.Reason, reason) || (got.Remedy == "") != (reason == "") {
				t.Errorf("the status is %+v, want %s with %q", got, state, reason)
			}
		}
		want(f.Status(1, 1), StateOK, "")
		want(f.Status(2, 1), StateOtherCluster, "tracker:7102 follows another cluster")
		want(f.Status(1, 2), StateLate, "is on timeline 1, and the cluster on 2")
		f.Positions(1, 1).Await(ctx, s.log.At()+1, time.Millisecond)
		want(f.Status(1, 1), StateLate, "in time")
		s.commitTo(database, orders)
		wait.For(ctx, time.Second)
		want(f.Status(1, 1), StateOK, "")
		wait.For(ctx, 3*idleFor)
		want(f.Status(1, 1), StateIdle, "")
	})
}

func TestTheStatusNamesWhyAConnectionHasFailed(t *testing.T) {
	const secret = "open-sesame"
	for name, tt := range map[string]struct {
		err           error
		answer        string
		state, reason string
	}{
		"stopped":           {err: errors.New("connection refused\nconnection refused"), state: StateUnreachable, reason: "does not answer: connection refused"},
		"without TLS":       {err: fmt.Errorf("TLS: %w", tls.RecordHeaderError{}), state: StateTLS, reason: "has no TLS"},
		"unknown authority": {err: x509.UnknownAuthorityError{}, state: StateTLS, reason: "certificate that the driver refuses"},
		"client refused":    {err: &net.OpError{Op: "remote error", Err: tls.AlertError(116)}, state: StateTLS, reason: "refuses the driver"},
		"only with TLS":     {answer: "HTTP/1.0 400 Bad Request\r\n\r\n", state: StateTLS, reason: "needs TLS"},
		"wrong token":       {answer: "HTTP/1.0 401 " + secret + "\r\n\r\n" + secret, state: StateToken, reason: "refuses the token"},
		"no source":         {answer: "HTTP/1.0 503 No\r\n" + NoSourceHeader + ": true\r\n\r\n", state: StateNoSource, reason: "gets no WAL"},
		"starting":          {answer: "HTTP/1.0 503 No\r\n\r\n", state: StateNotReady, reason: "not ready"},
		"another service":   {answer: secret + "\r\n\r\n", state: StateUnreachable, reason: "like a tracker"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &streamScene{T: t}
			defer s.running.Wait()
			s.dial = func(context.Context, string) (net.Conn, error) {
				near, far := net.Pipe()
				s.running.Go(func() {
					defer far.Close()
					far.SetDeadline(time.Now().Add(time.Second))
					far.Read(make([]byte, 4096))
					io.WriteString(far, tt.answer)
				})
				return near, tt.err
			}
			f := s.follow(t.Context(), func() uint32 { return database })
			f.Token = func() (string, error) { return secret, nil }
			wait.For(t.Context(), time.Second)
			f.Positions(1, 1)
			synctest.Wait()
			got := f.Status(1, 1)
			if got.State != tt.state || !strings.Contains(got.Reason, tt.reason) || strings.Contains(got.Reason, secret) || strings.Contains(got.Reason, "\n") {
				t.Errorf("%s: the status is %+v, want %s with %q", name, got, tt.state, tt.reason)
			}
			if wait.For(t.Context(), 2*idleFor); f.Status(1, 1).State != StateIdle {
				t.Errorf("%s: long after the last read, the status is %+v", name, f.Status(1, 1))
			}
		})
	}
}
