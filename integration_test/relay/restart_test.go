package relay_test

import (
	"testing"
	"time"

	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// twoRelays is a chain of two relays, each in its own process. The relay near streams from the
// primary, and the relay far streams from near. Each relay has one standby: the standby first is
// behind near, and the standby last is behind far.
type twoRelays struct {
	c           *pgtest.Cluster
	near, far   *relayProcess
	primary     *pgtest.Node
	first, last *pgtest.Node
	load        *relayLoad
}

func startTwoRelays(t testing.TB) *twoRelays {
	t.Helper()
	c := pgtest.New(t, pgtest.Options{Replicas: 2})
	s := &twoRelays{c: c, primary: c.Primary(), first: c.Nodes[1], last: c.Nodes[2]}
	s.near = startRelayProcess(t, "near", s.primary.Server().Conninfo(""))
	s.far = startRelayProcess(t, "far", s.near.conninfo(""))
	streamFrom(pgtest.Context(t), t, s.first, s.near.conninfo("n2"))
	streamFrom(pgtest.Context(t), t, s.last, s.far.conninfo("n3"))
	s.load = startPgbench(t, c)
	s.flow(t)
	return s
}

// flow waits until both standbys have replayed the primary's current WAL.
func (s *twoRelays) flow(t testing.TB) {
	t.Helper()
	awaitReplayed(t, s.primary, s.first, s.last)
}

// disturb causes a fault under load, and waits until WAL reaches both standbys again.
func (s *twoRelays) disturb(t testing.TB, what string, how func()) {
	t.Helper()
	began := time.Now()
	how()
	done := time.Since(began)
	s.flow(t)
	t.Logf("FIGURES %s: took %v, both standbys had all WAL %v later", what, done, time.Since(began)-done)
}

// same() ends the load and compares the servers.
func (s *twoRelays) same(t testing.TB) {
	t.Helper()
	s.load.stop()
	ctx := pgtest.Context(t)
	awaitSame(ctx, t, s.primary, s.first, s.last)
	awaitSamePosition(ctx, t, s.primary, s.first, s.last)
}

func TestStandbysFollowAfterRestartsAndCrashesOfRelays(t *testing.T) {
	tier.Nightly(t)
	s := startTwoRelays(t)
	for _, r := range []*relayProcess{s.near, s.far} {
		s.disturb(t, "restart of "+r.settings.Name, func() { r.stop(); r.start() })
		s.disturb(t, "kill -9 of "+r.settings.Name, func() { r.kill(); r.start() })
	}
	s.disturb(t, "kill -9 of both", func() { s.near.kill(); s.far.kill(); s.far.start(); s.near.start() })
	s.same(t)
}

func TestStandbysBehindRelaysFollowAfterTheirOwnRestartAndCrash(t *testing.T) {
	tier.Nightly(t)
	s := startTwoRelays(t)
	for _, n := range []*pgtest.Node{s.first, s.last} {
		s.disturb(t, "restart of "+n.Name, func() { pgtest.OK(t, s.c.Restart(pgtest.Context(t), n)) })
		s.disturb(t, "crash of "+n.Name, func() {
			pgtest.OK(t, s.c.Kill(n))
			pgtest.OK(t, s.c.Start(pgtest.Context(t), n))
		})
	}
	s.same(t)
}

func TestStandbysBehindRelaysFollowAfterRestartAndCrashOfThePrimary(t *testing.T) {
	tier.Nightly(t)
	s := startTwoRelays(t)
	for range 2 {
		s.disturb(t, "restart of the primary", func() { pgtest.OK(t, s.c.Restart(pgtest.Context(t), s.primary)) })
		s.disturb(t, "crash of the primary", func() {
			pgtest.OK(t, s.c.Kill(s.primary))
			pgtest.OK(t, s.c.Start(pgtest.Context(t), s.primary))
		})
	}
	s.same(t)
}
