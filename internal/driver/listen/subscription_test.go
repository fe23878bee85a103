package listen_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/nodes"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

// Times of package listen that the stories depend on.
const answerLimit, quietLimit = 5 * time.Second, 10 * time.Second

// A listener is a call of Listen that runs in the background.
type listener struct {
	s      *stage.Stage
	heard  []string // payloads of the notifications; "missed" for those with Missed
	cancel context.CancelFunc
	result chan error
}

// startListener calls Listen, and waits until it has begun.
func startListener(s *stage.Stage, channel string) *listener {
	s.Helper()
	ctx, cancel := context.WithCancel(s.Context())
	l := &listener{s: s, cancel: cancel, result: make(chan error, 1)}
	go func() {
		l.result <- helios.Listen(ctx, s.DB, channel, func(_ context.Context, n helios.Notification) error {
			if n.Channel != channel {
				s.Errorf("notification for channel %q, want %q", n.Channel, channel)
			}
			if n.Missed {
				n.Payload += "missed"
			}
			l.heard = append(l.heard, n.Payload)
			return nil
		})
	}()
	s.Pass(5 * stage.Trip)
	l.want("missed")
	return l
}

// want checks what the handler has got since the last call.
func (l *listener) want(heard ...string) {
	l.s.Helper()
	synctest.Wait()
	if !slices.Equal(l.heard, heard) {
		l.s.Errorf("the handler got %q, want %q; log:\n%s", l.heard, heard, l.s.Told())
	}
	l.heard = nil
}

// end ends the call by its context.
func (l *listener) end() {
	l.s.Helper()
	l.cancel()
	if err := <-l.result; err != context.Canceled { //nolint:errorlint // the context's own error
		l.s.Errorf("Listen = %v, want %v", err, context.Canceled)
	}
}

func TestListenReceivesNotifications(t *testing.T) {
	for _, channel := range []string{"news", "News", `a "quoted"; name`, "Grüße", strings.Repeat("x", 63)} {
		t.Run(channel, func(t *testing.T) {
			stage.Play(t, 2, stage.Rare+"&pool_max_conns=1", func(s *stage.Stage) {
				l := startListener(s, channel)
				defer l.end()
				for _, payload := range []string{"a", "", "b"} {
					s.Node(1).Notify("other", payload)
					s.Node(1).Notify(channel, payload)
				}
				s.Pass(stage.Trip)
				l.want("a", "", "b")
				s.Exec(s.Context(), s.DB, stage.Insert)
				s.Pass(time.Hour)
				s.Node(1).Notify(channel, "late")
				s.Pass(stage.Trip)
				l.want("late")
			})
		})
	}
}

func TestListenFollowsThePrimary(t *testing.T) {
	for name, tt := range map[string]struct {
		event   func(s *stage.Stage)
		primary int // the primary after the event
	}{
		"the primary crashes":                        {func(s *stage.Stage) { s.Node(1).Kill(); s.Pass(3 * time.Second); s.Promote(s.Node(2)) }, 2},
		"the machine of the primary fails":           {func(s *stage.Stage) { s.Node(1).BlackHole(); s.Promote(s.Node(2)) }, 2},
		"the former primary stays reachable":         {func(s *stage.Stage) { s.Promote(s.Node(2)) }, 2},
		"the former primary returns as a replica":    {func(s *stage.Stage) { s.Promote(s.Node(2)); s.Node(1).Follow(s.Node(2)) }, 2},
		"the primary restarts":                       {func(s *stage.Stage) { s.Node(1).Shutdown(); s.Pass(3 * time.Second); s.Node(1).Start() }, 1},
		"an administrator terminates the connection": {func(s *stage.Stage) { s.Node(1).Terminate() }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, "", func(s *stage.Stage) {
				l := startListener(s, "news")
				defer l.end()
				tt.event(s)
				s.Pass(5 * time.Second)
				l.want("missed")
				s.Node(3-tt.primary).Notify("news", "from the other node")
				s.Node(tt.primary).Notify("news", "from the primary")
				s.Pass(stage.Trip)
				l.want("from the primary")
			})
		})
	}
}

// No probe can notice the dead connection in this test, so Listen must do so.
func TestListenNoticesADeadConnection(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		l := startListener(s, "news")
		defer l.end()
		s.Node(1).Hang()
		s.Pass(quietLimit + answerLimit)
		s.Node(1).Resume()
		s.Pass(time.Minute)
		l.want("missed")
		if n := s.Node(1).Listeners("news"); n != 1 {
			t.Errorf("%d connections listen, want 1", n)
		}
	})
}

func TestListenConnectsAgainWithPauses(t *testing.T) {
	stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
		l := startListener(s, "news")
		defer l.end()
		before := s.Node(1).Counters().Opened
		remove := s.Node(1).Inject("LISTEN*", 0, pgfake.Fault{Err: &pgfake.Error{Code: "57014"}})
		s.Node(1).Terminate()
		s.Pass(10 * time.Minute)
		if n := s.Node(1).Counters().Opened - before; n < 50 || n > 150 {
			t.Errorf("%d connections in 10 minutes, want about 70", n)
		}
		l.want()
		remove()
		s.Pass(nodes.LoginPauses.Longest + time.Second)
		l.want("missed")
	})
}

func TestListenReturnsErrorsBeforeItHasBegun(t *testing.T) {
	for name, tt := range map[string]struct {
		channel, params string
		prepare         func(s *stage.Stage)
		text            string // part of the error
		within          time.Duration
	}{
		"an empty name":    {"", "", nil, "name of the channel is empty", 0},
		"a long name":      {strings.Repeat("ä", 32), "", nil, "64 bytes, but PostgreSQL allows 63", 0},
		"a zero byte":      {"a\x00", "", nil, "zero byte", 0},
		"replicas only":    {"news", "target_session_attrs=standby", nil, "target_session_attrs=standby", 0},
		"no primary":       {"news", "failover_wait=3s", func(s *stage.Stage) { s.Node(1).Kill() }, "no primary: n1:5432 is down", 4 * time.Second},
		"a wrong password": {"news", stage.Rare, func(s *stage.Stage) { s.Node(1).RefuseStartup(&pgfake.Error{Code: "28P01"}) }, "28P01", time.Second},
		"no room":          {"news", "failover_wait=3s", func(s *stage.Stage) { s.Node(1).SetMaxConnections(1) }, "53300", 7 * time.Second},
		"a refused LISTEN": {"news", "", func(s *stage.Stage) { s.Node(1).Inject("LISTEN*", 0, pgfake.Fail("42501", "no")) }, "n1:5432: LISTEN: ERROR: no (SQLSTATE 42501)", time.Second},
		"a closed *sql.DB": {"news", "", func(s *stage.Stage) { s.DB.Close() }, helios.ErrClosed.Error(), 0},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 2, tt.params, func(s *stage.Stage) {
				if tt.prepare != nil {
					tt.prepare(s)
				}
				begun := time.Now()
				err := helios.Listen(s.Context(), s.DB, tt.channel, func(context.Context, helios.Notification) error { return errors.New("the handler was called") })
				if err == nil || !strings.HasPrefix(err.Error(), "helios: ") || !strings.Contains(err.Error(), tt.text) {
					t.Errorf("Listen = %v, want an error with %q", err, tt.text)
				}
				if took := time.Since(begun); took > tt.within {
					t.Errorf("Listen took %v, want at most %v", took, tt.within)
				}
			})
		})
	}
}

func TestListenEnds(t *testing.T) {
	problem := errors.New("a problem of the handler")
	for name, tt := range map[string]struct {
		handler func(s *stage.Stage, cancel context.CancelFunc) error
		want    error
	}{
		"when the handler fails":              {func(*stage.Stage, context.CancelFunc) error { return problem }, problem},
		"when its context ends":               {func(_ *stage.Stage, cancel context.CancelFunc) error { cancel(); return nil }, context.Canceled},
		"when the handler closes the *sql.DB": {func(s *stage.Stage, _ context.CancelFunc) error { return s.DB.Close() }, helios.ErrClosed},
		"when the *sql.DB is closed meanwhile": {func(s *stage.Stage, _ context.CancelFunc) error {
			time.AfterFunc(time.Second, func() { s.DB.Close() })
			return nil
		}, helios.ErrClosed},
	} {
		t.Run(name, func(t *testing.T) {
			stage.Play(t, 1, stage.Rare, func(s *stage.Stage) {
				ctx, cancel := context.WithCancel(s.Context())
				defer cancel()
				err := helios.Listen(ctx, s.DB, "news", func(context.Context, helios.Notification) error { return tt.handler(s, cancel) })
				s.WantError("Listen", err, tt.want)
				s.Pass(stage.Trip)
				if n := s.Node(1).Listeners("news"); n != 0 {
					t.Errorf("%d connections listen after Listen has returned", n)
				}
			})
		})
	}
}

// The replica may not have replayed yet what the notification is about.
func TestReadsOfTheHandlerGoToThePrimary(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		ctx, cancel := context.WithCancel(s.Context())
		err := helios.Listen(ctx, s.DB, "news", func(ctx context.Context, _ helios.Notification) error {
			if name := s.ReadNode(ctx, s.DB); name != "n1" {
				t.Errorf("%s has answered a read of the handler, want n1", name)
			}
			cancel()
			return nil
		})
		s.WantError("Listen", err, context.Canceled)
	})
}

func TestListenAllUsesOneConnectionForSeveralChannels(t *testing.T) {
	stage.Play(t, 2, "", func(s *stage.Stage) {
		ctx, cancel := context.WithCancel(s.Context())
		l := &listener{s: s, cancel: cancel, result: make(chan error, 1)}
		before := s.Node(1).Counters().Open
		go func() {
			l.result <- helios.ListenAll(ctx, s.DB, []string{"jobs", "News", "jobs"}, func(_ context.Context, n helios.Notification) error {
				if n.Missed {
					n.Payload += "missed"
				}
				l.heard = append(l.heard, n.Channel+" "+n.Payload)
				return nil
			})
		}()
		defer l.end()
		s.Pass(5 * stage.Trip)
		l.want("jobs missed", "News missed")
		if n := s.Node(1).Counters().Open - before; n != 1 {
			s.Errorf("ListenAll has made %d connections, want 1", n)
		}
		s.Node(1).Notify("News", "a")
		s.Node(1).Notify("other", "b")
		s.Node(1).Notify("jobs", "c")
		s.Pass(stage.Trip)
		l.want("News a", "jobs c")

		s.Node(1).Kill()
		s.Promote(s.Node(2))
		s.Pass(3 * time.Second)
		s.Node(2).Notify("News", "d")
		s.Pass(stage.Trip)
		l.want("jobs missed", "News missed", "News d")
	})
}

func TestListenAllRefusesInvalidLists(t *testing.T) {
	stage.Play(t, 1, "", func(s *stage.Stage) {
		for _, channels := range [][]string{nil, {"jobs", ""}, {"jobs", strings.Repeat("x", 64)}} {
			if err := helios.ListenAll(s.Context(), s.DB, channels, nil); err == nil || !strings.Contains(err.Error(), "cannot listen") {
				s.Errorf("ListenAll(%q) = %v, want an error", channels, err)
			}
		}
	})
}
