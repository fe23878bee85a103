package relay

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/wal"
)

// quorumOf makes the relay confirm the positions of the subscriber with that name.
func quorumOf(name string) func(*Config) {
	return func(c *Config) { c.Acknowledge = Policy{Mode: ConfirmQuorum, K: 1, Names: []string{name}} }
}

func TestChoiceOfSource(t *testing.T) {
	type server struct {
		timeline wal.Timeline
		standby  bool
		down     bool
	}
	for name, tt := range map[string]struct {
		servers []server
		want    int
	}{
		"the first of two equal ones":      {[]server{{1, false, false}, {1, false, false}}, 0},
		"a primary listed after a standby": {[]server{{1, true, false}, {1, false, false}}, 1},
		"a standby on a newer timeline":    {[]server{{1, false, false}, {2, true, false}}, 1},
		"the newest of three":              {[]server{{2, false, false}, {1, false, false}, {3, true, false}}, 2},
		"only one answers":                 {[]server{{2, false, true}, {1, true, false}}, 1},
		"only standbys":                    {[]server{{1, true, true}, {1, true, false}, {1, true, false}}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newMemNet()
				var origins []*origin
				for _, s := range tt.servers {
					var past []string
					for i := wal.Timeline(1); i < s.timeline; i++ {
						past = append(past, fmt.Sprintf("%d %s x", i, testStart+wal.LSN(i)*10))
					}
					o := newOrigin(t, n, s.timeline, past...)
					o.b.identity.InRecovery = s.standby
					if s.down {
						o.stop()
					}
					origins = append(origins, o)
				}
				r := runRelay(t, n, nil, origins...)
				await(t, "a connection to a source", func() bool { return r.Status().Connected })
				if got, want := r.Status().Source, origins[tt.want].l.Addr().String(); got != want {
					t.Errorf("the source is %s, want %s", got, want)
				}
				for i, o := range origins {
					synctest.Wait()
					if got := o.streams("relay"); (got == 1) != (i == tt.want) {
						t.Errorf("server %d has %d connections from the relay", i, got)
					}
				}
			})
		})
	}
}

func TestRetriesBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o := newOrigin(t, n, 1)
		cfg := n.config(t, o.l.Addr(), "")
		var mu sync.Mutex
		var at []time.Duration
		began := time.Now()
		cfg.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			mu.Lock()
			defer mu.Unlock()
			at = append(at, time.Since(began).Round(time.Millisecond))
			return n.dial(ctx, network, addr)
		}
		o.stop()
		r := runRelayFrom(t, n, nil, cfg)
		time.Sleep(4 * time.Second)
		mu.Lock()
		got := fmt.Sprint(at)
		mu.Unlock()
		if want := "[0s 50ms 150ms 350ms 750ms 1.55s 2.55s 3.55s]"; got != want {
			t.Errorf("connection attempts at %s, want %s", got, want)
		}
		if s := r.Status(); s.Connected || !strings.Contains(s.Error, "connection refused") || strings.Contains(s.Error, memPassword) {
			t.Errorf("the status has connected=%v and error %q, want a refused connection without the password", s.Connected, s.Error)
		}
		o.restart()
		await(t, "a connection after the source has restarted", func() bool { return r.Status().Connected })
	})
}

func TestRelayLeavesSilentSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		a, b := newOrigin(t, n, 1), newOrigin(t, n, 1)
		r := runRelay(t, n, func(c *Config) { c.SourceTimeout = 4 * time.Second }, a, b)
		s := newStandby(t, n, r.addr, "s1", fromStart)
		await(t, "all WAL at the standby", s.has(1, a.head()))
		time.Sleep(30 * time.Second) // an idle source answers status updates
		if got := r.Status(); !got.Connected || time.Since(got.Since) < 30*time.Second {
			t.Fatalf("the relay left an idle source: %+v", got)
		}
		a.set(func() { a.silent = true })
		began := time.Now()
		await(t, "a connection to the other source", func() bool { return r.Status().Source == b.l.Addr().String() && r.Status().Connected })
		// The relay leaves the source 4 s after its last answer, or up to a second
		// later. Choosing another source does not wait for the silent one.
		if took := time.Since(began); took < 3*time.Second || took > 6*time.Second {
			t.Errorf("the relay left the silent source after %v, want 3 to 6 s", took)
		}
		b.write(5000)
		await(t, "the other source's WAL at the standby", s.has(1, b.head()))
		s.check(b.b, b.salt)
		s.checkNeverLost()
	})
}

// A walsender that waits to shut down requests another reply as soon as one arrives.
func TestSourceShutdownWaitsForConfirmations(t *testing.T) {
	for name, tt := range map[string]struct {
		change   func(*Config)
		mute     bool
		min, max time.Duration
	}{
		"the standby has confirmed":    {quorumOf("s1"), false, 0, 200 * time.Millisecond},
		"the standby does not confirm": {quorumOf("s1"), true, 3 * time.Second, 3200 * time.Millisecond},
		"the policy confirms nothing":  {nil, false, 0, 200 * time.Millisecond},
		"the policy confirms receipt":  {func(c *Config) { c.Acknowledge = Policy{Mode: ConfirmReceipt} }, true, 0, 200 * time.Millisecond},
		"the gate confirms nothing":    {func(c *Config) { quorumOf("s1")(c); c.Gate = func(Question) Confirmation { return Confirmation{} } }, false, 3 * time.Second, 3200 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newMemNet()
				o := newOrigin(t, n, 1)
				r := runRelay(t, n, func(c *Config) {
					c.ShutdownGrace = 3 * time.Second
					if tt.change != nil {
						tt.change(c)
					}
				}, o)
				s := newStandby(t, n, r.addr, "s1", fromStart)
				await(t, "all WAL at the standby", s.has(1, o.head()))
				s.with(func() { s.mute = tt.mute })
				head := o.write(5000)
				await(t, "the last WAL at the standby", s.has(1, head))
				_ = o.l.Close() // PostgreSQL accepts no new connections during a shutdown
				began := time.Now()
				o.set(func() { o.stopping = true })
				await(t, "the end of the relay's connection", func() bool { return o.streams("relay") == 0 })
				if took := time.Since(began); took < tt.min || took > tt.max {
					t.Errorf("the relay disconnected after %v, want %v to %v", took, tt.min, tt.max)
				}
			})
		})
	}
}

// If the standby confirms within ShutdownGrace, the source gets the confirmation.
func TestSourceShutdownEndsWithTheLastConfirmation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o, _, s := newChain(t, n, quorumOf("s1"))
		await(t, "all WAL at the standby", s.has(1, o.head()))
		s.with(func() { s.mute = true })
		head := o.write(5000)
		await(t, "the last WAL at the standby", s.has(1, head))
		_ = o.l.Close()
		o.set(func() { o.stopping = true })
		time.Sleep(2 * time.Second)
		if o.streams("relay") != 1 {
			t.Fatal("the relay disconnected before the end of ShutdownGrace")
		}
		s.with(func() { s.mute = false })
		must.OK(t, s.confirm(s.client))
		await(t, "the end of the source", func() bool { return o.streams("relay") == 0 })
		if got := toldBy(o).Flush; got != head {
			t.Errorf("the source was told %s, want %s", got, head)
		}
	})
}

// A source that only requests many replies is not shutting down.
func TestFrequentRequestsAreNoShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o, r, s := newChain(t, n, quorumOf("s1"))
		s.with(func() { s.mute = true })
		await(t, "all WAL at the standby", s.has(1, o.head()))
		for range 40 {
			o.set(func() { o.stopping = true }) // a stopping source requests a reply
			synctest.Wait()
			o.set(func() { o.stopping = false })
			o.write(100)
			time.Sleep(300 * time.Millisecond)
		}
		if got := r.Status(); !got.Connected || time.Since(got.Since) < 10*time.Second {
			t.Errorf("the relay left the source: %+v", got)
		}
	})
}

func TestSubscribersAreRefusedWithoutSource(t *testing.T) {
	for name, breakdown := range map[string]func(*origin){
		"the source is down":               func(o *origin) { o.stop() },
		"the source is silent":             func(o *origin) { o.set(func() { o.silent = true }) },
		"the source ends every connection": func(o *origin) { o.set(func() { o.cutAfter = 10 }); o.write(1); go flap(o) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newMemNet()
				o, r, s := newChain(t, n, func(c *Config) { c.OrphanTimeout = 10 * time.Second })
				await(t, "all WAL at the standby", s.has(1, o.head()))
				breakdown(o)
				time.Sleep(9 * time.Second)
				s.with(func() {
					if s.refused != nil {
						t.Errorf("the standby was refused before OrphanTimeout: %v", s.refused)
					}
				})
				time.Sleep(15 * time.Second)
				var refused error
				s.with(func() { refused = s.refused })
				if pgErr, ok := errors.AsType[*pgconn.PgError](refused); !ok || pgErr.Code != "57P03" || pgErr.Severity != "FATAL" {
					t.Errorf("the standby got the error %v, want SQLSTATE 57P03", refused)
				}
				cfg := n.config(t, r.addr, "psql")
				if c, err := pgconn.ConnectConfig(context.Background(), cfg); err == nil {
					t.Error("the login succeeded, want an error, so that libpq tries the next host")
					_ = c.Close(context.Background())
				}
				o.set(func() { o.cutAfter = -2; o.silent = false })
				o.stop()
				o.restart()
				head := o.write(5000)
				await(t, "all WAL at the standby after the source has restarted", s.has(1, head))
				s.check(o.b, o.salt)
			})
		})
	}
}

// flap makes the source break every stream at the first byte, until cutAfter is -2.
func flap(o *origin) {
	for get(o, func() int { return o.cutAfter }) != -2 {
		time.Sleep(20 * time.Millisecond)
		o.set(func() {
			if o.cutAfter == -1 {
				o.cutAfter = 10
				o.flush++
			}
		})
	}
	o.set(func() { o.cutAfter = -1 })
}

func TestSetSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		a, b := newOrigin(t, n, 1), newOrigin(t, n, 1)
		r := runRelay(t, n, nil, a)
		s := newStandby(t, n, r.addr, "s1", fromStart)
		for i := range 20 {
			from, to := a, b
			if i%2 == 1 {
				from, to = b, a
			}
			head := from.write(70_000)
			if i%3 == 0 {
				await(t, "all WAL of the old source", s.has(1, head))
			}
			to.set(func() { to.flush = head })
			r.switchTo(to)
			await(t, "a stream from the new source only", func() bool { return to.streams("relay") == 1 && from.streams("relay") == 0 })
		}
		head := a.write(5000)
		await(t, "the WAL of both sources", s.has(1, head))
		s.check(a.b, a.salt)
		s.checkNeverLost()
		if err := r.SetSource(nil); err == nil {
			t.Error("SetSource(nil) succeeded, want an error")
		}
	})
}

// If the source has removed the next WAL, the relay continues with the oldest WAL that
// exists.
func TestRelaySkipsRemovedWAL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o, r, s := newChain(t, n, nil)
		await(t, "all WAL at the standby", s.has(1, o.head()))
		o.stop()
		o.write(3 * testSegment)
		o.set(func() { o.oldest = testStart + 2*testSegment })
		o.restart()
		await(t, "the newest WAL at the relay", func() bool { return r.Status().Head == o.head() })
		await(t, "the standby's error about removed WAL", s.wasRefused("already been removed"))
		fresh := newStandby(t, n, r.addr, "s2", wal.Position{Timeline: 1, LSN: testStart + 2*testSegment})
		await(t, "all WAL at a newer standby", fresh.has(1, o.write(1000)))
		fresh.check(o.b, o.salt)
	})
}

func TestSourceWithOtherHistoryIsRefused(t *testing.T) {
	for name, change := range map[string]func(*origin){
		"another cluster": func(o *origin) { o.b.identity.System = "2"; o.salt = 9 },
		"an old primary":  func(o *origin) { o.b = branchOf(o.t, 1); o.b.identity.SegmentSize = testSegment },
		"another branch with the same timeline number": func(o *origin) { o.b = branchOf(o.t, 2, "1 0/3000100 x"); o.b.identity.SegmentSize = testSegment },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newMemNet()
				good, bad := newOrigin(t, n, 2, "1 0/3000200 x"), newOrigin(t, n, 2, "1 0/3000200 x")
				change(bad)
				r := runRelay(t, n, nil, good)
				s := newStandby(t, n, r.addr, "s1", fromStart)
				await(t, "all WAL at the standby", s.has(2, good.head()))
				bad.set(func() { bad.flush = good.flush + 10_000 })
				r.switchTo(bad)
				time.Sleep(5 * time.Second)
				if got := r.Status(); got.Connected || got.Head != good.head() || strings.Contains(got.Error, memPassword) {
					t.Errorf("the relay accepted the source: %+v", got)
				}
				good.write(1000)
				r.switchTo(good)
				await(t, "WAL from the good source again", s.has(2, good.head()))
				s.check(good.b, good.salt)
			})
		})
	}
}
