package relay

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/wal"
)

var fromStart = wal.Position{Timeline: 1, LSN: testStart}

func TestStandbyGetsAllWAL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o, _, s := newChain(t, n, nil)
		await(t, "all WAL at the standby", s.has(1, o.head()))
		ends := map[wal.LSN]bool{o.head(): true}
		for i := range 200 {
			ends[o.write(1+i*137%9000)] = true
			if i%50 == 0 {
				ends[o.write(300_000)] = true
			}
		}
		await(t, "the new WAL at the standby", s.has(1, o.head()))
		s.check(o.b, o.salt)
		for _, cut := range s.cuts {
			if cut%pageSize != 0 && !ends[cut] {
				t.Errorf("a message ends at %s, inside a page and not where the source's message ended", cut)
			}
		}
	})
}

// At a promotion there are three standbys: one far behind on the old timeline, one that has
// all WAL, and one that has more than the promoted server.
func TestSubscribersFollowTimelineSwitch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		a, b := newOrigin(t, n, 1), newOrigin(t, n, 1)
		b.b.identity.InRecovery = true
		r := runRelay(t, n, quorumOf("s1"), a)
		ahead := newStandby(t, n, r.addr, "ahead", fromStart)
		level := newStandby(t, n, r.addr, "level", fromStart)
		fork := a.write(100_000)
		await(t, "all WAL up to the fork", func() bool { return ahead.has(1, fork)() && level.has(1, fork)() })
		// Server b gets none of the WAL written from now on. The standby "level" gets none of it either.
		level.close()
		a.write(50_001)
		await(t, "all WAL of the old timeline", ahead.has(1, a.head()))
		old := newStandby(t, n, r.addr, "old", fromStart)
		old.with(func() { old.slow = 300 * time.Millisecond })
		s1 := newStandby(t, n, r.addr, "s1", fromStart)
		await(t, "s1 has all of the old timeline", s1.has(1, a.head()))
		await(t, "the confirmation of s1", func() bool { return r.Status().Confirmed.Flush == a.head() })
		again := newStandby(t, n, r.addr, "level", wal.Position{Timeline: 1, LSN: fork})
		again.with(func() { again.mute = true })

		a.stop()
		b.set(func() { b.flush = fork })
		b.promote(2, fork)
		b.write(7000)
		s1.with(func() { s1.mute = true })
		r.switchTo(b)
		all := []*standby{ahead, old, s1, again}
		await(t, "the WAL of the new timeline at all standbys", func() bool {
			for _, s := range all {
				if !s.has(2, b.head())() {
					return false
				}
			}
			return true
		})
		for _, s := range all {
			s.check(b.b, b.salt)
			if got := fmt.Sprint(s.switches); got != fmt.Sprintf("[2:%s]", fork) || s.lost > 0 {
				t.Errorf("%s followed the switches %s and lost its connection %d times, want one switch and no loss", s.name, got, s.lost)
			}
		}
		if got := r.Status().Confirmed; got != (Confirmation{}) {
			t.Errorf("%+v is confirmed, but s1 has confirmed nothing on the new timeline", got)
		}
		s1.with(func() { s1.mute = false })
		head := b.write(100)
		await(t, "a confirmation on the new timeline", func() bool { return toldBy(b).Flush == head })
	})
}

// A standby on an abandoned branch of the old timeline reports positions beyond the new
// timeline's WAL. They must never count.
func TestDivergedStandbyDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o := newOrigin(t, n, 2, "1 0/3000200 x")
		r := runRelay(t, n, quorumOf("s1"), o)
		await(t, "all WAL at the relay", func() bool { return r.Status().Head == o.head() })
		client := startStream(t, n, r.addr, 1)
		defer client.Close()
		far := o.head() + 1<<20
		for range 5 {
			must.OK(t, client.SendStatus(replication.Status{Write: far, Flush: far, Apply: far}))
			o.write(1000)
			time.Sleep(100 * time.Millisecond)
		}
		if got := toldBy(o); got.Flush != 0 || got.Write != 0 {
			t.Errorf("the source got the positions %+v, want none", got)
		}
		// If a standby on the current timeline reports too much, only the WAL that was sent to
		// it counts.
		other := startStream(t, n, r.addr, 2)
		defer other.Close()
		head := o.head()
		time.Sleep(100 * time.Millisecond)
		must.OK(t, other.SendStatus(replication.Status{Write: far, Flush: far, Apply: far}))
		await(t, "a confirmation of the WAL that was sent", func() bool { return toldBy(o).Flush == head })
	})
}

func TestAbandonedBranchIsNotContinued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		a := newOrigin(t, n, 2, "1 0/3000200 x")
		b := newOrigin(t, n, 3, "1 0/3000100 x")
		r := runRelay(t, n, nil, a)
		s := newStandby(t, n, r.addr, "s1", fromStart)
		head := a.write(2 * testSegment)
		await(t, "the WAL of the first branch", s.has(2, head))
		b.write(3 * testSegment)
		r.switchTo(b)
		await(t, "the standby's error about its history", s.wasRefused("not in this server's history"))
		time.Sleep(time.Second)
		if got := s.position(); got != (wal.Position{Timeline: 2, LSN: head}) {
			t.Errorf("the standby got more WAL and has %s", got)
		}
		s.check(a.b, a.salt)
		fresh := newStandby(t, n, r.addr, "s2", fromStart)
		await(t, "all WAL of the other branch at a new standby", fresh.has(3, b.head()))
		fresh.check(b.b, b.salt)
	})
}

func TestReplyRequestIsAnsweredAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o, _, s := newChain(t, n, nil)
		await(t, "all WAL at the standby", s.has(1, o.head()))
		for i := range 3 {
			must.OK(t, s.client.SendStatus(replication.Status{Write: o.head(), Reply: true}))
			synctest.Wait() // does not let time pass
			s.with(func() {
				if s.pongs != i+1 {
					t.Errorf("after request %d there are %d replies", i+1, s.pongs)
				}
			})
		}
	})
}

func TestSilentSubscriberIsDisconnected(t *testing.T) {
	for _, timeout := range []time.Duration{400 * time.Millisecond, 10 * time.Second, time.Minute} {
		for name, tt := range map[string]struct {
			steady bool // the source writes WAL all the time
			mute   bool
			lost   bool
		}{
			"silent, no WAL":               {false, true, true},
			"silent, steady WAL":           {true, true, true},
			"answers requests, no WAL":     {false, false, false},
			"answers requests, steady WAL": {true, false, false},
		} {
			t.Run(fmt.Sprintf("%v, %s", timeout, name), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := newMemNet()
					o := newOrigin(t, n, 1)
					r := runRelay(t, n, func(c *Config) { c.SenderTimeout = timeout }, o)
					client := startStream(t, n, r.addr, 1)
					defer client.Close()
					began := time.Now()
					stop := make(chan struct{})
					defer close(stop)
					go func() {
						tick := time.NewTicker(timeout / 10)
						defer tick.Stop()
						for tt.steady {
							select {
							case <-tick.C:
								o.write(10)
							case <-stop:
								return
							}
						}
					}()
					asked := 0
					var err error
					for {
						var e replication.Event
						if e, err = client.Next(); err != nil || time.Since(began) > 5*timeout {
							break
						}
						if e.Kind == replication.KindKeepalive && e.Reply {
							asked++
							if !tt.mute {
								must.OK(t, client.SendStatus(replication.Status{Write: o.head()}))
							}
						}
					}
					took := time.Since(began)
					if lost := err != nil; lost != tt.lost || asked == 0 {
						t.Errorf("after %v: disconnected %v (%v), want %v; %d reply requests, want some", took, lost, err, tt.lost, asked)
					}
					if tt.lost && (took < timeout/2 || took > timeout+timeout/2) {
						t.Errorf("disconnected after %v, want about %v", took, timeout)
					}
				})
			})
		}
	}
}

// After the end of a timeline, a walreceiver may wait for the startup process. It keeps the
// connection and sends nothing.
func TestSessionMayBeSilentBetweenStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o := newOrigin(t, n, 2, "1 0/3000200 x")
		r := runRelay(t, n, func(c *Config) { c.SenderTimeout = 10 * time.Second }, o)
		client := startStream(t, n, r.addr, 1)
		defer client.Close()
		for e := (replication.Event{Kind: 1}); e.Kind != replication.KindEnd; {
			var err error
			e, err = client.Next()
			must.OK(t, err)
		}
		time.Sleep(time.Hour)
		if started, _, err := client.Start(context.Background(), "", testStart+0x200, 2, ""); !started || err != nil {
			t.Errorf("START_REPLICATION after an hour: started %v, %v", started, err)
		}
	})
}

func TestReceiptIsReportedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o := newOrigin(t, n, 1)
		runRelay(t, n, func(c *Config) { c.Acknowledge = Policy{Mode: ConfirmReceipt} }, o)
		await(t, "the relay's stream", func() bool { return o.streams("relay") == 1 })
		for range 3 {
			time.Sleep(time.Millisecond)
			head := o.write(100)
			synctest.Wait()
			if got := toldBy(o); got.Write != head || got.Flush != 0 {
				t.Errorf("the source got %+v, want %s written and nothing flushed", got, head)
			}
		}
	})
}

// While the connection between the relays is down, a standby may confirm WAL that commits wait
// for.
func TestConfirmationsAreReportedAfterReconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o := newOrigin(t, n, 1)
		a := runRelay(t, n, quorumOf("s1"), o)
		b := runRelayFrom(t, n, func(c *Config) { c.Name = "b"; quorumOf("s1")(c) }, n.config(t, a.addr, ""))
		s := newStandby(t, n, b.addr, "s1", fromStart)
		s.with(func() { s.mute = true })
		head := o.write(5000)
		await(t, "all WAL at the standby", s.has(1, head))
		n.cut(a.addr)
		s.with(func() { s.mute = false })
		must.OK(t, s.confirm(s.client))
		began := time.Now()
		await(t, "the confirmation at the primary", func() bool { return toldBy(o).Flush == head })
		if took := time.Since(began); took > 500*time.Millisecond {
			t.Errorf("the confirmation took %v, want less than 500ms", took)
		}
	})
}

// The connection between two relays breaks again and again, mostly inside a frame.
func TestConnectionMayBreakInsideAFrame(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o := newOrigin(t, n, 1)
		a := runRelay(t, n, nil, o)
		limited := n.config(t, a.addr, "")
		rnd, lengths := rand.New(rand.NewPCG(1, 3)), rand.New(rand.NewPCG(1, 4))
		limited.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := n.dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return &cutConn{Conn: conn, left: 500 + lengths.IntN(60_000)}, nil
		}
		b := runRelayFrom(t, n, func(c *Config) { c.Name = "b" }, limited)
		s := newStandby(t, n, b.addr, "s1", fromStart)
		for range 100 {
			o.write(1 + rnd.IntN(20_000))
			time.Sleep(10 * time.Millisecond)
		}
		await(t, "all WAL at the standby", s.has(1, o.head()))
		s.check(o.b, o.salt)
		if m := a.Status().Metrics; m.Frames == 0 {
			t.Error("no frames were sent")
		}
		s.checkNeverLost()
	})
}

func TestShutdownWaitsForSubscribers(t *testing.T) {
	for name, tt := range map[string]struct {
		mute     bool
		min, max time.Duration
	}{
		"all confirm":          {false, 0, 1200 * time.Millisecond},
		"one does not confirm": {true, 2 * time.Second, 4 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newMemNet()
				o, r, s := newChain(t, n, nil)
				idle, err := replication.Connect(context.Background(), n.config(t, r.addr, "idle"))
				must.OK(t, err)
				defer idle.Close()
				silent, err := n.dial(context.Background(), "", r.addr.String()) // never logs in
				must.OK(t, err)
				defer silent.Close()
				await(t, "all WAL at the standby", s.has(1, o.head()))
				s.with(func() { s.mute = tt.mute })
				head := o.write(400_000)
				synctest.Wait()
				took := r.stop()
				if took < tt.min || took > tt.max {
					t.Errorf("the shutdown took %v, want %v to %v", took, tt.min, tt.max)
				}
				if r.err != context.Canceled { //nolint:errorlint // never wrapped
					t.Errorf("Run = %v, want %v", r.err, context.Canceled)
				}
				if got := s.position().LSN; got != head {
					t.Errorf("the standby has WAL up to %s, want all up to %s", got, head)
				}
				await(t, "the standby's error message about the shutdown", s.wasRefused("57P01"))
			})
		})
	}
}
