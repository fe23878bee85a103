package relay

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestARelayWaitsOnlyForItsFastestSubscriber(t *testing.T) {
	confirmsAtOnce := func(c *Config) {
		c.Gate = func(q Question) Confirmation { return Confirmation{Write: q.Head, Flush: q.Head} }
	}
	for name, tt := range map[string]struct {
		pauses []time.Duration // of each standby after each message
		change func(*Config)
		waits  bool
	}{
		"a slow standby":            {[]time.Duration{50 * time.Millisecond}, nil, true},
		"a slow and a fast standby": {[]time.Duration{50 * time.Millisecond, 0}, nil, false},
		"a standby that hangs":      {[]time.Duration{5 * time.Second}, nil, false},
		"commits wait for the gate": {[]time.Duration{50 * time.Millisecond}, confirmsAtOnce, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newMemNet()
				o := newOrigin(t, n, 1)
				r := runRelay(t, n, tt.change, o)
				var standbys []*standby
				for i, pause := range tt.pauses {
					s := newStandby(t, n, r.addr, string(rune('a'+i)), fromStart)
					await(t, "the standby to stream", s.has(1, o.write(1000)))
					s.with(func() { s.slow = pause })
					standbys = append(standbys, s)
				}
				began, end := time.Now(), o.write(3*MinBufferSize)
				await(t, "the relay to have all WAL", func() bool { return r.buffer.Head() == end })
				if took := time.Since(began); (took > 2*time.Second) != tt.waits {
					t.Errorf("the relay had all WAL after %v; want it to wait: %v", took, tt.waits)
				}
				standbys[0].with(func() { standbys[0].slow = 0 })
				await(t, "the standby to have all WAL", standbys[0].has(1, end))
				if again := r.Status().Backfilled; (again == 0) != tt.waits {
					t.Errorf("the source has sent %d bytes twice; want none: %v", again, tt.waits)
				}
			})
		})
	}
}
