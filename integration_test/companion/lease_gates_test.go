package companion_test

import (
	"flag"
	"fmt"
	"os/exec"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/readlease"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/wal"
)

// A leased replica replays nothing while the gate is replaced. The new gate must not confirm a commit before that lease has ended.
func TestANewGateKeepsTheLeasesOfTheOldOne(t *testing.T) {
	tier.Nightly(t)
	c := startLeaseCluster(t, companions.Options{Nodes: 3, Flags: []string{semisyncFlag}})
	r := c.startReader(t, c.DSN())
	crash := func(old, _ *companions.Node) {
		pgtest.OK(t, old.Kill())
		awaitBulletin(t, c.Cluster, "another node is the primary", companions.NewPrimary(old.Name))
	}
	for _, tt := range []struct {
		name    string
		off     bool // the setting is switched off right before
		replace func(old, next *companions.Node)
	}{
		{"restart", false, func(old, _ *companions.Node) { restartWithFlags(t, old, "") }},
		{"switchover", false, func(_, next *companions.Node) { awaitSwitchover(t, c.Cluster, next) }},
		{"crash", false, crash},
		{"crash after the setting was switched off", true, crash},
	} {
		awaitBothReplicasCount(t, c.Cluster)
		old := primaryOf(t, c.Cluster)
		replicas := othersThan(c.Cluster, old)
		r.awaitLeased()
		writer := session(t, old)
		inserted, err := wal.ParseLSN(harness.PgxValue[string](t, pgtest.Context(t), writer, "SELECT pg_current_wal_insert_lsn()::text"))
		pgtest.OK(t, err)
		c.raise(t, writer)
		awaitGrant(t, old, replicas...)
		resume := stallReplay(t, replicas[1])
		time.AfterFunc(2*readlease.Length, resume) // it may become the primary
		if tt.off {
			switchReadLeases(t, c.Cluster, false)
		}
		began := time.Now()
		tt.replace(old, replicas[0])
		primary := primaryOf(t, c.Cluster)
		if !tt.off {
			wantFloorAfter(t, primary, inserted)
		}
		c.raise(t, session(t, primary))
		took := time.Since(began)
		r.read()
		t.Logf("FIGURES %s: the new gate confirmed a commit after %v", tt.name, took)
		if took < readlease.Length {
			t.Errorf("%s: the new gate confirmed a commit after %v, want at least %v", tt.name, took, readlease.Length)
		}
		resume()
		if !old.Running() {
			pgtest.OK(t, old.Start())
		}
		awaitBulletin(t, c.Cluster, "all nodes are healthy", companions.Healthy(3))
	}
	r.awaitGlobal()
}

// wantFloorAfter checks the first lease that a primary grants.
func wantFloorAfter(t *testing.T, primary *companions.Node, lsn wal.LSN) {
	t.Helper()
	harness.Await(t, "a lease of "+primary.Name, func() bool {
		g, err := askLease(pgtest.Context(t), primary, "")
		granted := err == nil && len(g.Replicas) > 0
		if granted && g.Floor.LSN <= lsn {
			t.Errorf("the floor of the new gate = %s, want one after %s", g.Floor.LSN, lsn)
		}
		return granted
	})
}

var leaseTurns = flag.Int("lease-turns", 10, "turns of TestReadLeasesMakeAChangeOfThePrimaryLittleLonger")

// The test prints the medians of the longest time without an acknowledged write. The last release, the setting off, and the setting
// on with a program that holds leases take turns, so that a disturbance affects all three.
func TestReadLeasesMakeAChangeOfThePrimaryLittleLonger(t *testing.T) {
	tier.Alone(t) // it compares times
	released := releasedHelios(t, sixthRelease)
	start := func(command func(...string) *exec.Cmd) *ledgerWriters {
		c := startCompanions(t, companions.Options{Nodes: 3, Flags: []string{semisyncFlag}, Command: command})
		return startPacedWriters(t, c, 1, 20*time.Millisecond)
	}
	old := start(func(flags ...string) *exec.Cmd {
		return exec.Command(released, append([]string{"server"}, flags...)...) //nolint:gosec // a program of ours
	})
	k := start(companionCommand)
	c := withCounter(t, k.c)
	r := c.startReader(t, c.DSN())
	gaps := map[string]durations{}
	measure := func(k *ledgerWriters, variant string, ready func()) {
		for _, change := range []string{"switchover", "failover"} {
			gaps[change+variant] = append(gaps[change+variant], gapOfChange(t, k, change == "failover", ready))
		}
	}
	for range tier.Size(1, *leaseTurns) {
		switchReadLeases(t, k.c, false) // the last leases end while the other cluster is measured
		measure(old, " released", func() {})
		measure(k, " off", func() {})
		switchReadLeases(t, k.c, true)
		measure(k, " on", r.awaitLeased)
		t.Log("FIGURES", gaps)
	}
	for _, change := range []string{"switchover", "failover"} {
		before, off, on := gaps[change+" released"].median(), gaps[change+" off"].median(), gaps[change+" on"].median()
		fmt.Printf("FIGURES %s, medians of %d: %.2f s with %s, %.2f s with read_leases=off, %.2f s with leases\n",
			change, len(gaps[change+" on"]), before.Seconds(), sixthRelease, off.Seconds(), on.Seconds())
		const noise = 300 * time.Millisecond // less than a lease, so a needless wait for one is found
		if !testing.Short() && (off > before+noise || on > off+500*time.Millisecond+noise) {
			t.Errorf("a %s takes %v with the setting off, and %v with leases; want %v, and at most 0.5 s more", change, off, on, before)
		}
	}
	k.audit(0)
}

// gapOfChange changes the primary, and returns the longest time without an acknowledged write. It calls ready right before.
func gapOfChange(t *testing.T, k *ledgerWriters, crash bool, ready func()) time.Duration {
	t.Helper()
	awaitBothReplicasCount(t, k.c)
	old, next := primaryOf(t, k.c), standbyOf(t, k.c)
	ready()
	began := time.Now()
	if crash {
		pgtest.OK(t, old.Kill())
	} else {
		awaitSwitchover(t, k.c, next)
	}
	awaitBulletin(t, k.c, "another node is the primary", companions.NewPrimary(old.Name))
	k.await(3)
	gap := k.ledger.Gap(began)
	if crash {
		pgtest.OK(t, old.Start())
	}
	awaitBulletin(t, k.c, "the old primary is a replica", companions.Healthy(3))
	return gap
}
