package relay

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/internal/relay/replication"
	"github.com/heliosdb/helios/internal/testkit/must"
	"github.com/heliosdb/helios/wal"
)

// toldBy returns the last status update that the relay sent to the origin.
func toldBy(o *origin) replication.Status {
	return get(o, func() replication.Status { return o.told["relay"] })
}

func TestGateDecidesWhatIsConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o := newOrigin(t, n, 1)
		var open atomic.Bool
		var asked atomic.Pointer[Question]
		r := runRelay(t, n, func(c *Config) {
			c.Gate = func(q Question) Confirmation {
				asked.Store(&q)
				if !open.Load() {
					return Confirmation{}
				}
				return Confirmation{Write: q.Head, Flush: q.Head, Apply: q.Head}
			}
		}, o)
		head := o.write(5000)
		await(t, "the WAL at the relay", func() bool { return r.Replicator().Position() == wal.Position{Timeline: 1, LSN: head} })
		synctest.Wait()
		if got := toldBy(o); got.Flush != 0 {
			t.Errorf("a closed gate confirms %s", got.Flush)
		}
		open.Store(true)
		began := time.Now()
		r.Release()
		await(t, "a confirmation", func() bool { return toldBy(o).Flush == head })
		head = o.write(5000)
		await(t, "a confirmation of new WAL without a call of Release", func() bool { s := toldBy(o); return s.Flush == head && s.Apply == head && s.Write == head })
		if took := time.Since(began); took >= time.Second {
			t.Errorf("the confirmations took %v, want less than the regular interval", took)
		}
		if q := *asked.Load(); q.Source != o.l.Addr().String() || q.Timeline != 1 || q.Confirmed != (Confirmation{}) {
			t.Errorf("the gate got the question %+v, want source %s, timeline 1 and nothing confirmed", q, o.l.Addr())
		}
	})
}

func TestQuorumOfNamedSubscribers(t *testing.T) {
	a := newAckTest(t, "none")
	for name, at := range map[string]wal.LSN{"s1": 1010, "s2": 1020, "s3": 1030} {
		a.confirm(a.stream(name, 1, 9000), at)
	}
	for _, tt := range []struct {
		k     int
		names []string
		want  wal.LSN
	}{
		{1, []string{"s1", "s2"}, 1020},
		{2, []string{"s1", "s2"}, 1010},
		{2, []string{"s1", "s2", "s3"}, 1020},
		{2, []string{"s1", "gone"}, 0},
		{1, nil, 0},
	} {
		if got := a.r.Quorum(tt.k, tt.names); got.Flush != tt.want {
			t.Errorf("Quorum(%d, %v).Flush = %s, want %s", tt.k, tt.names, got.Flush, tt.want)
		}
	}
}

// Without a source, a relay receives nothing but serves the WAL that it has. It continues
// when it has a source again.
func TestRelayWithoutSourceServesItsWAL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o := newOrigin(t, n, 1)
		r := runRelayFrom(t, n, func(c *Config) { c.SourceLater = true })
		time.Sleep(10 * time.Second)
		r.switchTo(o)
		s := newStandby(t, n, r.addr, "s1", fromStart)
		await(t, "all WAL at the standby", s.has(1, o.head()))
		must.OK(t, r.SetSource(nil))
		await(t, "the end of the stream from the source", func() bool { return o.streams("relay") == 0 && !r.Status().Connected })
		before := o.head()
		after := o.write(5000)
		time.Sleep(10 * time.Second)
		if got := r.Replicator().Position().LSN; got != before {
			t.Errorf("the relay has WAL up to %s without a source, want %s", got, before)
		}
		late := newStandby(t, n, r.addr, "s2", fromStart)
		await(t, "the relay's WAL at a new standby", late.has(1, before))
		r.switchTo(o)
		await(t, "the rest of the WAL at the standby", s.has(1, after))
		s.checkNeverLost()
	})
}

// While the first relay was away, the second one streamed from the primary. It returns to
// the first relay, because only a relay accepts the positions of its standbys.
func TestRelayReturnsToRelayListedFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		o := newOrigin(t, n, 1)
		l := n.listen()
		_ = l.Close()
		at := l.Addr()
		second := runRelayFrom(t, n, nil, n.config(t, at, ""), n.config(t, o.l.Addr(), ""))
		await(t, "a stream from the primary", func() bool { s := second.Status(); return s.Connected && s.Source == o.l.Addr().String() })
		runRelayAt(t, n.reopen(l), nil, n.config(t, o.l.Addr(), ""))
		await(t, "a stream from the relay", func() bool { s := second.Status(); return s.Connected && s.Source == at.String() })
		time.Sleep(10 * time.Second)
		if s := second.Status(); s.Source != at.String() || time.Since(s.Since) < 9*time.Second {
			t.Errorf("the source is %s since %v, want the relay to stay with it", s.Source, s.Since)
		}
	})
}

// Two servers were promoted, and their timelines have the same number. The relay follows the
// server whose promotion has failed.
func TestForgetStartsOverWithAnotherBranch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMemNet()
		past := func(at wal.LSN) string { return fmt.Sprintf("1 %s x", at) }
		failed, other := newOrigin(t, n, 2, past(testStart+500)), newOrigin(t, n, 2, past(testStart+300))
		r := runRelay(t, n, func(c *Config) { c.SourceLater = true }, failed)
		await(t, "a connection to the failed server", func() bool { return r.Status().Connected })
		r.switchTo(other)
		await(t, "the refusal of the other server", func() bool { return strings.Contains(r.Status().Error, "a different branch of the same number") })
		r.Forget()
		await(t, "a connection to the other server", func() bool { return r.Status().Connected })
		head := other.write(5000)
		s := newStandby(t, n, r.addr, "s1", wal.Position{Timeline: 2, LSN: testStart + 300})
		await(t, "the other server's WAL at the standby", s.has(2, head))
		s.check(other.b, other.salt)
	})
}
