package relay_test

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
	"github.com/heliosdb/helios/wal/relay"
)

// A hundred subscribers of every kind receive all WAL, and the primary has only one walsender.
func TestAHundredSubscribersShareOneWalsender(t *testing.T) {
	tier.Nightly(t)
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	ctx := pgtest.Context(t)
	primary := c.Primary()
	r := startRelay(t, primary.Server().Conninfo(""), func(cfg *relay.Config) { cfg.Name = "crowded" })
	for _, s := range c.Replicas() {
		streamFrom(ctx, t, s, r.conninfo(s.Name))
	}
	for range 5 {
		startReceivewal(t, r, "")
	}
	crowd := make([]*fakeStandby, 93)
	for n := range crowd {
		crowd[n] = startFakeStandby(t, r.conninfo(fmt.Sprintf("s%d", n)))
	}
	harness.Await(t, "100 subscribers to stream", func() bool { return streaming(r.Relay) == 100 })

	rows := 200_000
	if testing.Short() {
		rows = 16_000
	}
	for range 4 {
		pgtest.OK(t, primary.Exec(ctx, "CREATE TABLE IF NOT EXISTS load (n int, filler text)"))
		pgtest.OK(t, primary.Exec(ctx, "INSERT INTO load SELECT n, md5(n::text) FROM generate_series(1, $1) n", rows/4))
		senders := harness.ValueOf[[]string](t, ctx, primary, "SELECT array_agg(application_name) FROM pg_stat_replication")
		if len(senders) != 1 || senders[0] != "crowded" {
			t.Errorf("the primary has the walsenders %q, want only the relay's", senders)
		}
	}
	at := harness.WrittenOn(ctx, t, primary)
	want := sumOfPrimary(ctx, t, primary, crowd[0].from, at)
	for n, s := range crowd {
		got, err := s.sumUpTo(at)
		pgtest.OK(t, err)
		if got != want {
			t.Errorf("subscriber %d got WAL with the checksum %x, want %x", n, got, want)
		}
	}
	awaitSame(ctx, t, primary, c.Replicas()...)
	harness.Await(t, "the relay to send all WAL to all subscribers", func() bool {
		return !slices.ContainsFunc(r.Status().Subscribers, func(s relay.SubscriberMetrics) bool { return s.Sent < at })
	})
	if got := streaming(r.Relay); got != 100 {
		t.Errorf("%d subscribers stream after the load, want 100", got)
	}
	t.Logf("FIGURES %d MB of WAL to 100 subscribers", crowd[0].from.Behind(at)>>20)
}

// streaming returns the number of subscribers that receive WAL from the relay's memory.
func streaming(r *relay.Relay) (n int) {
	for _, s := range r.Status().Subscribers {
		if s.State == relay.StateStreaming {
			n++
		}
	}
	return n
}

// sumOfPrimary returns the checksum of the WAL as the primary itself sends it.
func sumOfPrimary(ctx context.Context, t testing.TB, primary *pgtest.Node, from, to wal.LSN) uint32 {
	t.Helper()
	s := startFakeStandbyAt(t, primary.Server().Conninfo("reference"), from, func(s *fakeStandby) { s.quiet = true })
	sum, err := s.sumUpTo(to)
	pgtest.OK(t, err)
	s.leave()
	return sum
}

// The WAL goes several times around a relay's ring buffer under load. All readers receive the right
// bytes: those that keep up, and late ones whose WAL the buffer has dropped.
func TestEveryByteIsRightWhenTheBufferWraps(t *testing.T) {
	tier.CI(t)
	size, rounds, prompt := int64(1<<30), int64(3), 4
	switch {
	case testing.Short():
		size = 16 << 20
	case racing(): // the race detector makes the test ten times slower
		rounds, prompt = 1, 1
	}
	w := startFakeSource(t)
	r := startRelay(t, w.conninfo(), func(cfg *relay.Config) { cfg.BufferSize = size })
	watch := func(s *fakeStandby) { s.check, s.quiet = checkFakeWAL, true }
	var readers []*fakeStandby
	for range prompt {
		readers = append(readers, startFakeStandby(t, r.conninfo("reader"), watch))
	}
	step := size / 16
	var end wal.LSN
	for flowed := int64(0); flowed < rounds*size+size/3; flowed += step {
		end = w.flow(step)
		if (flowed >= size && flowed < size+step) || (flowed >= 2*size && flowed < 2*size+step) {
			readers = append(readers, startFakeStandbyAt(t, r.conninfo("late"), fakeBegin, watch))
		}
		// Wait until the prompt readers are near the end, so that the buffer still has their next
		// WAL.
		for _, s := range readers[:prompt] {
			harness.Await(t, "readers to come near the end of the WAL", func() bool { return s.position()+wal.LSN(size/2) >= end }) //nolint:gosec // positive
		}
	}
	for n, s := range readers {
		if _, err := s.sumUpTo(end); err != nil {
			t.Fatalf("reader %d: %v", n, err)
		}
	}
	m := r.Status().Metrics
	if held := int64(m.Tail.Behind(m.Head)); held > size || held < size-(2<<20) {
		t.Errorf("the buffer holds %d bytes, want about %d", held, size)
	}
	if m.Memory > size+(8<<20) {
		t.Errorf("the buffer takes %d bytes of memory, want little more than %d", m.Memory, size)
	}
	t.Logf("FIGURES %d MB through a buffer of %d MB to %d readers, %d MB of memory", m.Bytes>>20, size>>20, len(readers), m.Memory>>20)
}

// racing reports whether the race detector is on. With the detector, tests are slower and need more
// memory.
func racing() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}
