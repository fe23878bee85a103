package session_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

func TestNamedSessionIsForgottenAfterItsTimeout(t *testing.T) {
	stage.Play(t, 2, stage.Rare+"&session_timeout=1m", func(s *stage.Stage) {
		s.Node(2).StopReplay()
		ctx := helios.WithSessionID(s.Context(), "user-42")
		s.Exec(ctx, s.DB, stage.Insert)
		for range 4 { // each read renews the timeout
			s.Pass(50 * time.Second)
			if got := s.ReadNode(ctx, s.DB); got != "n1" {
				s.Fatalf("while the session is used its read goes to %s, want n1", got)
			}
		}
		s.Pass(2*time.Minute + time.Second)
		if got := s.ReadNode(ctx, s.DB); got != "n2" {
			s.Errorf("after the timeout the read goes to %s, want n2", got)
		}
		if got := s.Driver.Stats().Sessions; got != 1 {
			s.Errorf("%d named sessions are kept, want 1", got)
		}
	})
}

func TestExpiredNamedSessionsAreFreedWithoutFurtherUse(t *testing.T) {
	stage.Play(t, 1, stage.Rare+"&session_timeout=1m", func(s *stage.Stage) {
		for range 3 { // after all sessions have expired, the next ones are freed too
			for i := range 1000 {
				s.Driver.Session(fmt.Sprint("user", i))
			}
			s.Pass(time.Minute - time.Second)
			if got := s.Driver.Stats().Sessions; got != 1000 {
				s.Errorf("%d sessions before their timeout, want 1000", got)
			}
			s.Pass(3 * time.Minute)
			if got := s.Driver.Stats().Sessions; got != 0 {
				s.Errorf("%d sessions long after their timeout, want none", got)
			}
		}
	})
}

func TestIdleNamedSessionIsKeptForItsTimeout(t *testing.T) {
	stage.Play(t, 2, stage.Rare+"&session_timeout=1m", func(s *stage.Stage) {
		s.Node(2).StopReplay()
		for wait := range 6 {
			ctx := helios.WithSessionID(s.Context(), fmt.Sprint("user", wait))
			s.Exec(ctx, s.DB, stage.Insert)
			s.Pass(time.Duration(wait) * 11 * time.Second)
			if got := s.ReadNode(ctx, s.DB); got != "n1" {
				s.Errorf("%d s after the write the read goes to %s, want n1", wait*11, got)
			}
		}
	})
}
