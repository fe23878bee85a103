package companion_test

import (
	"strings"
	"testing"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/internal/lab/netns"
	"github.com/heliosdb/helios/internal/lab/pgtest"
	"github.com/heliosdb/helios/internal/testkit/tier"
	"github.com/heliosdb/helios/server/api"
	"github.com/heliosdb/helios/topology"
)

// The primary is cut off from the other nodes, but clients still reach it, and one of them stays
// connected. After the end of its lease the primary acknowledges nothing. In async mode the writes
// acknowledged until then may be lost; with semisync no write is lost.
func TestAPrimaryCutFromItsPeersAcknowledgesNothingAfterItsLease(t *testing.T) {
	tier.Nightly(t)
	for _, tt := range []struct {
		name  string
		flags []string
	}{
		{"async", nil},
		{"semisync", []string{semisyncFlag}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			d := startPartitionable(t, tt.flags...)
			p := d.pin()
			d.inject(func(n *netns.Network) error { return n.Cut(d.primary.Name, d.leader.Name, d.standby.Name) })
			d.awaitSuccessor()
			d.silentAfterLease()
			d.heal()
			d.healed("primary cut off from its peers, " + tt.name)
			p.leave()
			d.silentAfterLease()
			d.audit()
		})
	}
}

// The driver's connections to the primary hang. When the network is back, old answers of the
// primary may arrive. The driver does not return them to the program.
func TestAPrimaryCutOffFromAllHostsIsReplaced(t *testing.T) {
	tier.CI(t)
	d := startPartitionable(t)
	d.inject(func(n *netns.Network) error { return n.Isolate(d.primary.Name) })
	d.awaitSuccessor()
	d.heal()
	d.healed("primary cut off from all hosts, async")
	d.silentAfterLease()
	d.audit()
}

// The leading companion is cut off. The others elect another leader, which renews the primary's
// lease.
func TestAPrimaryStaysWhenTheLeaderIsCutOff(t *testing.T) {
	tier.Nightly(t)
	d := startPartitionable(t)
	d.inject(func(n *netns.Network) error { return n.Isolate(d.leader.Name) })
	harness.Await(t, "another companion to become the leader", func() bool {
		b := awaitBulletin(t, d.c, "there is a primary", companions.NewPrimary(""))
		return b.Companion != d.leader.Name && b.Companion != d.primary.Name
	})
	d.k.await(50)
	d.stays()
	d.heal()
	d.healed("leader cut off, async")
	d.stays()
	d.audit()
}

// Packets are lost in one direction only. If the cut is between the primary and the leader, another
// node is promoted. If it is between the primary and another standby, the primary stays.
func TestOneWayCutsLoseNothing(t *testing.T) {
	tier.Nightly(t)
	d := startPartitionable(t, semisyncFlag)
	for _, tt := range []struct {
		name     string
		cut      func(n *netns.Network) error
		replaced bool
	}{
		{"from the primary to a standby", func(n *netns.Network) error { return n.CutOneWay(d.primary.Name, d.standby.Name) }, false},
		{"from a standby to the primary", func(n *netns.Network) error { return n.CutOneWay(d.standby.Name, d.primary.Name) }, false},
		{"from the primary to the leader", func(n *netns.Network) error { return n.CutOneWay(d.primary.Name, d.leader.Name) }, true},
		{"from the leader to the primary", func(n *netns.Network) error { return n.CutOneWay(d.leader.Name, d.primary.Name) }, true},
	} {
		if testing.Short() && !strings.Contains(tt.name, "primary to the leader") {
			continue
		}
		d.cutOnce(tt.name, tt.cut, tt.replaced)
	}
	d.audit()
}

// The network fails and comes back every 300 ms, so that no election or failover can finish in
// between. No acknowledged write is lost.
func TestAFlappingNetworkLosesNothing(t *testing.T) {
	tier.Nightly(t)
	d := startPartitionable(t, semisyncFlag)
	tick := time.NewTicker(300 * time.Millisecond)
	defer tick.Stop()
	before := d.k.ledger.Acks()
	for range 8 {
		d.inject(func(n *netns.Network) error { return n.Cut(d.primary.Name, d.leader.Name, d.standby.Name) })
		<-tick.C
		d.heal()
		<-tick.C
	}
	t.Logf("FIGURES %d writes acknowledged while the network flapped", d.k.ledger.Acks()-before)
	d.healed("flapping every 300ms, semisync")
	if b := awaitBulletin(t, d.c, "there is a primary", companions.NewPrimary("")); b.Epoch > d.epoch+3 {
		t.Errorf("%d epochs began while the network flapped, want at most 3", b.Epoch-d.epoch)
	}
	d.audit()
}

// The network is cut at different moments of a switchover. The switchover is finished or cancelled,
// and no acknowledged write is lost.
func TestASwitchoverSurvivesAPartition(t *testing.T) {
	tier.Nightly(t)
	d := startPartitionable(t, semisyncFlag)
	d.k.tolerant = true // the driver may stop waiting before a cut-off primary is replaced
	primary := func(n *netns.Network) error { return n.Cut(d.primary.Name, d.leader.Name, d.standby.Name) }
	leader := func(n *netns.Network) error { return n.Isolate(d.leader.Name) }
	begun := func(*topology.Bulletin) bool { return true }
	holds := func(b *topology.Bulletin) bool { return b.Hold || b.Epoch > d.epoch }
	closed := func(b *topology.Bulletin) bool { return b.Epoch > d.epoch }
	for _, tt := range []struct {
		name string
		when companions.Condition
		cut  func(n *netns.Network) error
	}{
		{"primary cut off from its peers when a switchover has begun", begun, primary},
		{"primary cut off from its peers when writes are held", holds, primary},
		{"primary cut off from its peers when the epoch is closed", closed, primary},
		{"leader cut off when writes are held", holds, leader},
	} {
		if testing.Short() && tt.name != "primary cut off from its peers when writes are held" {
			continue
		}
		d.roles()
		answered := d.order(d.standby)
		awaitBulletin(t, d.c, "the switchover is at the step for the cut", tt.when)
		d.inject(tt.cut)
		d.awaitCommitsFor(d.lease() + lateness)
		d.heal()
		t.Logf("%s: result of the switchover: %v", tt.name, <-answered)
		d.healed(tt.name + ", semisync")
	}
	d.audit()
}

// The only synchronous standby is cut off. Commits wait for it, unless min_replicas is 0.
func TestCommitsWaitForTheOnlySyncStandby(t *testing.T) {
	tier.Nightly(t)
	d := startPartitionableWith(t, func(n *companions.Node) {
		if n.Name == "n3" {
			n.Flags = []string{noSync}
		}
	}, semisyncFlag)
	if set := d.syncSet(); len(set.Members) != 1 || set.Members[0] != "n2" {
		t.Fatalf("the sync set is %v, want only n2", set.Members)
	}
	d.inject(func(n *netns.Network) error { return n.Isolate("n2") })
	harness.Await(t, "commits to wait longer than a lease", func() bool {
		_, last := d.k.ledger.AckSpan(d.timeline)
		return time.Since(last) > d.lease()
	})
	d.stays()
	d.heal()
	d.k.await(50)
	d.healed("only sync standby cut off, commits wait")
	d.stays()

	none := 0
	_, err := d.orders.ChangeSettings(pgtest.Context(t), api.SettingsPatch{MinReplicas: &none})
	pgtest.OK(t, err)
	d.roles()
	d.inject(func(n *netns.Network) error { return n.Isolate("n2") })
	d.k.await(50)
	harness.Await(t, "commits to wait for no standby", func() bool { return d.syncSet().K == 0 })
	d.k.await(50)
	d.heal()
	d.healed("only sync standby cut off, commits go on")
	d.stays()
	harness.Await(t, "commits to wait for n2 again", func() bool { return d.syncSet().K == 1 })
	d.audit()
}
