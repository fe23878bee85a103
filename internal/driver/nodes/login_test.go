package nodes_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios"
	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/internal/testkit/pgfake"
	"github.com/heliosdb/helios/internal/testkit/stage"
)

var (
	errFakePassword = &pgfake.Error{Severity: "FATAL", Code: "28P01", Message: `password authentication failed for user "app"`}
	errFakeDatabase = &pgfake.Error{Severity: "FATAL", Code: fault.CodeNoDatabase, Message: `database "shop" does not exist`}
)

// playUnreachable is like stage.PlayPrepared, with two nodes.
func playUnreachable(t *testing.T, params string, prepare, f func(s *stage.Stage), options ...helios.ClusterOption) {
	t.Helper()
	stage.PlayPrepared(t, "15.18", 2, params, prepare, f, options...)
}

func TestStatementFailsAfterProbeTimeoutIfNoNodeWasEverReachable(t *testing.T) {
	refuse := func(s *stage.Stage) {
		for _, node := range s.Nodes() {
			node.Refuse()
		}
	}
	for name, tt := range map[string]struct {
		prepare func(s *stage.Stage)
		want    error
		texts   []string
	}{
		"stopped servers": {refuse, syscall.ECONNREFUSED, []string{"node n1:5432: ", "node n2:5432: ", "connection refused"}},
		"wrong host":      {func(s *stage.Stage) { s.Hosts = []string{"nowhere"} }, nil, []string{"node nowhere:5432: ", "no such host"}},
		"one stopped server and one wrong password": {func(s *stage.Stage) {
			s.Node(1).Refuse()
			s.Node(2).RefuseStartup(errFakePassword)
		}, syscall.ECONNREFUSED, []string{"connection refused", "password authentication failed"}},
	} {
		t.Run(name, func(t *testing.T) {
			playUnreachable(t, "probe_timeout=2s", tt.prepare, func(s *stage.Stage) {
				for range 2 {
					begun := time.Now()
					_, err := s.DB.Exec(stage.Insert)
					if took := time.Since(begun); took < 2*time.Second || took > 2010*time.Millisecond {
						s.Errorf("Exec failed after %v, want probe_timeout", took)
					}
					s.WantError("Exec", err, helios.ErrNoPrimary)
					if tt.want != nil {
						s.WantError("Exec", err, tt.want)
					}
					for _, text := range tt.texts {
						if !strings.Contains(err.Error(), text) {
							s.Errorf("Exec = %v, want an error with %q", err, text)
						}
					}
					if !helios.SafeToRetry(err) || strings.Contains(err.Error(), "\n") || strings.Count(err.Error(), "helios: ") != 1 {
						s.Errorf("Exec = %v, want one line, with SafeToRetry", err)
					}
				}
			})
		})
	}
}

func TestWaitingStatementUsesAServerThatStarts(t *testing.T) {
	playUnreachable(t, "", func(s *stage.Stage) { s.Node(1).Refuse(); s.Node(2).Refuse() }, func(s *stage.Stage) {
		time.Sleep(time.Minute)
		timer := time.AfterFunc(500*time.Millisecond, func() { s.Node(1).Start(); s.Node(2).Start() })
		defer timer.Stop()
		begun := time.Now()
		s.Exec(s.Context(), s.DB, stage.Insert)
		if took := time.Since(begun); took > 900*time.Millisecond { // probes are 250 ms apart
			s.Errorf("the write took %v, want little more than 500ms, when the server was started", took)
		}
	})
}

func TestStatementWaitsIfANodeGivesNoAnswer(t *testing.T) {
	playUnreachable(t, "failover_wait=5s", func(s *stage.Stage) { s.Node(1).Refuse(); s.Node(2).BlackHole() }, func(s *stage.Stage) {
		time.Sleep(3 * time.Second)
		s.Within(5*time.Second, "the write", func() {
			_, err := s.DB.Exec(stage.Insert)
			s.WantError("Exec", err, helios.ErrNoPrimary)
		})
	})
}

func TestIdleHandleRarelyConnectsToAServerThatRefusesIt(t *testing.T) {
	turnAway := func(s *stage.Stage) {
		for _, node := range s.Nodes() {
			node.RefuseStartup(errFakeDatabase)
			node.Reset()
		}
	}
	accept := func(s *stage.Stage) {
		for _, node := range s.Nodes() {
			node.RefuseStartup(nil)
			node.Start()
		}
	}
	nothing := func(*stage.Stage) {}
	for name, tt := range map[string]struct {
		prepare, change func(s *stage.Stage)
		most            int32 // maximum number of dials in a minute, to both nodes together
	}{
		"the database was dropped":       {nothing, turnAway, 14},
		"the database has never existed": {turnAway, nothing, 14},
		"the servers have never run":     {func(s *stage.Stage) { s.Node(1).Refuse(); s.Node(2).Refuse() }, nothing, 130},
	} {
		t.Run(name, func(t *testing.T) {
			var s *stage.Stage
			var dials atomic.Int32
			count := helios.WithDialFunc(func(ctx context.Context, network, address string) (net.Conn, error) {
				dials.Add(1)
				return s.Dial(ctx, network, address)
			})
			playUnreachable(t, "", func(opened *stage.Stage) { s = opened; tt.prepare(s) }, func(s *stage.Stage) {
				tt.change(s)
				dials.Store(0)
				time.Sleep(time.Minute)
				if n := dials.Load(); n == 0 || n > tt.most {
					s.Errorf("%d dials of an idle handle in a minute, want at most %d", n, tt.most)
				}
				accept(s)
				begun := time.Now()
				s.Exec(s.Context(), s.DB, stage.Insert)
				if took := time.Since(begun); took > 200*time.Millisecond {
					s.Errorf("a write took %v after the servers accept connections again", took)
				}
				time.Sleep(time.Second)
				synctest.Wait()
				s.WantHealthy()
			}, count)
		})
	}
}

func TestStatementFindsANewDatabase(t *testing.T) {
	refuse := func(s *stage.Stage) {
		s.Node(1).RefuseStartup(errFakeDatabase)
		s.Node(2).RefuseStartup(errFakeDatabase)
	}
	playUnreachable(t, "", refuse, func(s *stage.Stage) {
		time.Sleep(time.Minute)
		_, err := s.DB.Exec(stage.Insert)
		if fault.ConnectCode(err) != fault.CodeNoDatabase {
			s.Errorf("Exec = %v, want SQLSTATE 3D000", err)
		}
		time.Sleep(2 * stage.Recent)
		s.Node(1).RefuseStartup(nil)
		s.Node(2).RefuseStartup(nil)
		s.Exec(s.Context(), s.DB, stage.Insert)
	})
}

func TestNextStatementFindsANewDatabaseWithoutFailoverWait(t *testing.T) {
	refuse := func(s *stage.Stage) {
		s.Node(1).RefuseStartup(errFakeDatabase)
		s.Node(2).RefuseStartup(errFakeDatabase)
	}
	playUnreachable(t, "failover_wait=0", refuse, func(s *stage.Stage) {
		time.Sleep(time.Minute)
		s.Node(1).RefuseStartup(nil)
		s.Node(2).RefuseStartup(nil)
		if _, err := s.DB.Exec(stage.Insert); fault.ConnectCode(err) != fault.CodeNoDatabase {
			s.Errorf("Exec = %v, want the last answer of the servers", err)
		}
		time.Sleep(5 * stage.Trip)
		s.Exec(s.Context(), s.DB, stage.Insert)
	})
}

func TestLifetimeJitterKeepsConnectionsLonger(t *testing.T) {
	stage.Play(t, 1, "pool_max_conn_lifetime=1m&pool_max_conn_lifetime_jitter=8760h", func(s *stage.Stage) {
		s.Exec(s.Context(), s.DB, stage.Insert)
		time.Sleep(2 * time.Minute)
		if got := s.Driver.Status().Nodes[0].Conns.Open; got != 1 {
			s.Errorf("%d connections after two minutes, want 1: it may live up to a year longer than a minute", got)
		}
	})
}

func TestPoolMaxConnIdleTimeAndLifetime(t *testing.T) {
	for _, params := range []string{"pool_max_conn_idle_time=1m", "pool_max_conn_lifetime=1m"} {
		t.Run(params, func(t *testing.T) {
			stage.Play(t, 1, params, func(s *stage.Stage) {
				s.Exec(s.Context(), s.DB, stage.Insert)
				time.Sleep(30 * time.Second)
				if got := s.Driver.Status().Nodes[0].Conns.Open; got != 1 {
					s.Errorf("%d connections after half a minute, want 1", got)
				}
				time.Sleep(time.Minute)
				if got := s.Driver.Status().Nodes[0].Conns.Open; got != 0 {
					s.Errorf("%d connections after a minute and a half, want none", got)
				}
			})
		})
	}
}
