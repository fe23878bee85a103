package relay

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// vanish takes the origin's host off the network: connection attempts get no answer.
func (o *origin) vanish() {
	o.stop()
	o.net.reopen(o.l)
}

func TestFailoverDoesNotWaitForUnreachableHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		a, b := newOrigin(t, n, 1), newOrigin(t, n, 1)
		r := runRelay(t, n, nil, a, b)
		s := newStandby(t, n, r.addr, "s1", fromStart)
		for _, step := range []struct{ goes, stays *origin }{{a, b}, {b, a}, {a, b}} {
			head := step.goes.write(70_000)
			await(t, "all WAL at the standby", s.has(1, head))
			step.stays.set(func() { step.stays.flush = head })
			await(t, "a stream from the source", func() bool { return step.goes.streams("relay") == 1 })
			step.goes.vanish()
			began := time.Now()
			await(t, "a stream from the other source", func() bool { return step.stays.streams("relay") == 1 })
			if took := time.Since(began); took > time.Second {
				t.Errorf("the switch took %s, want less than a second: the relay waited for the unreachable host", took)
			}
			head = step.stays.write(1000)
			await(t, "the other source's WAL", s.has(1, head))
			step.goes.set(func() { step.goes.flush = head })
			_ = step.goes.net.reopen(step.goes.l).Close()
			step.goes.restart()
			if step.stays == b { // the relay switches back only to the first source in the list
				continue
			}
			await(t, "a stream from the first source again", func() bool { return a.streams("relay") == 1 })
		}
		s.check(b.b, b.salt)
	})
}

// A slow primary is not dead: the relay switches to it when it answers.
func TestRelayReturnsToSlowPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		primary, standby := newOrigin(t, n, 1), newOrigin(t, n, 1)
		standby.b.identity.InRecovery = true
		slow, quick := n.config(t, primary.l.Addr(), ""), n.config(t, standby.l.Addr(), "")
		slow.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			time.Sleep(4 * chooseGrace)
			return n.dial(ctx, network, addr)
		}
		r := runRelayFrom(t, n, nil, quick, slow)
		await(t, "a stream from the primary", func() bool { return primary.streams("relay") == 1 })
		for range 5 {
			n.cut(primary.l.Addr())
			await(t, "a stream from the primary again", func() bool { return primary.streams("relay") == 1 && r.Status().Connected })
			time.Sleep(10 * time.Second)
			if got := r.Status(); got.Source != primary.l.Addr().String() || time.Since(got.Since) < 5*time.Second {
				t.Errorf("the relay left the primary: %+v", got)
			}
		}
	})
}

// lines counts log lines by level and message.
type lines struct {
	slog.Handler
	mu   sync.Mutex
	seen map[string]int // guarded by mu
}

func (l *lines) Enabled(context.Context, slog.Level) bool { return true }

func (l *lines) Handle(_ context.Context, r slog.Record) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.seen[r.Level.String()+" "+r.Message]++
	return nil
}

func TestMissingSourceIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o := newOrigin(t, n, 1)
		log := &lines{seen: make(map[string]int)}
		r := runRelay(t, n, func(c *Config) { c.Log = slog.New(log) }, o)
		for range 3 {
			await(t, "a connection to the source", func() bool { return r.Status().Connected })
			o.stop()
			time.Sleep(25 * time.Second)
			o.restart()
		}
		log.mu.Lock()
		defer log.mu.Unlock()
		// There is one warning for the lost connection, and one for the refused new connection.
		if got := log.seen["WARN no source available"]; got != 6 {
			t.Errorf("%d warnings about the missing source, want 2 for each of 3 times: %v", got, log.seen)
		}
		if log.seen["DEBUG no source available"] < 20 {
			t.Errorf("the repeated attempts are not logged at debug level: %v", log.seen)
		}
	})
}
