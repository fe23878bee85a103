package server

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/server/internal/peer"
)

// namedCluster returns three nodes. The primary n1 runs at 10.0.0.1, and does not lead the log.
func namedCluster(t *testing.T) *testCluster {
	t.Helper()
	c := newTestCluster(t)
	c.hosts.point("n1", "10.0.0.1")
	c.dns.point("n1", "10.0.0.1")
	for _, name := range []string{"n1", "n2", "n3"} {
		c.start(name, newFakeNode(name))
	}
	c.await("n1 is primary of three", c.ready("n3", "n1"))
	time.Sleep(5 * time.Second)
	return c
}

// awaitSuccessor waits until another node than n1 is the primary, and returns how long that took.
func (c *testCluster) awaitSuccessor() time.Duration {
	c.t.Helper()
	return c.await("another is primary", func() bool {
		s := c.members["n2"].State()
		return s.Phase == failover.PhaseReady && s.Primary != "n1"
	})
}

// Raft has connected to the new address of n1, but later lookups return the old one.
func TestClosedPortsAtAnOutdatedAddressEndNoLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := namedCluster(t)
		old := c.members["n1"]
		old.end()
		c.hosts.point("n1", "10.0.0.2")
		c.dirs["n1"] = old.dir
		c.start("n1", old.node)
		time.Sleep(3 * time.Second)
		old.postgres.Close()
		time.Sleep(5 * time.Second)
		if s := c.members["n2"].State(); s.Epoch != 1 || old.node.LeaseRemaining() <= 0 {
			t.Errorf("n1 has a lease for %v, and the history is %+v; want n1 to stay the primary", old.node.LeaseRemaining(), s.History)
		}
	})
}

func TestClosedPortsOfAPrimaryWithAHostNameEndItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := namedCluster(t)
		c.members["n1"].postgres.Close()
		c.members["n1"].end()
		took := c.awaitSuccessor()
		if why := reasonOf(c.members["n2"].State()); took > time.Second || !strings.Contains(why, "ports closed") {
			t.Errorf("another node is primary %v after the crash, because %q; want at most half a lease, because of closed ports", took, why)
		}
	})
}

// A name may have several addresses, and PostgreSQL need not listen at the one of its companion.
func TestAServerAtAnotherAddressOfItsNameIsNotDead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := namedCluster(t)
		c.dns.answers.Store("n1:5432", "n2:5432") // a port that is open
		c.members["n1"].postgres.Close()
		c.members["n1"].end()
		c.awaitSuccessor()
		if left := c.members["n1"].node.LeaseRemaining(); left > 0 {
			t.Errorf("another node is primary while n1 has a lease for %v", left)
		}
	})
}

func TestWhereClosedPortsCount(t *testing.T) {
	named := failover.Member{Name: "n1", Companion: "db1:7101", Postgres: "db1:5432"}
	numbered := failover.Member{Name: "n1", Companion: "10.0.0.1:7101", Postgres: "10.0.0.1:5432"}
	const there, nowhere = "10.0.0.1:7101 10.0.0.1:5432", ""
	for name, tt := range map[string]struct {
		member   failover.Member
		reported uint64 // 0 for no report
		reached  peer.Contact
		want     string
	}{
		"a name, reached":                   {named, 7, peer.Contact{Addr: "10.0.0.1:7101", Run: 7}, there},
		"a name, reached over IPv6":         {named, 7, peer.Contact{Addr: "[fd00::1]:7101", Run: 7}, "[fd00::1]:7101 [fd00::1]:5432"},
		"a name, reached before its report": {named, 0, peer.Contact{Addr: "10.0.0.1:7101", Run: 7}, there},
		"a name, another run reports":       {named, 8, peer.Contact{Addr: "10.0.0.1:7101", Run: 7}, nowhere},
		"a name, not reached":               {named, 7, peer.Contact{}, nowhere},
		"a name, a new leader":              {named, 0, peer.Contact{}, nowhere},
		"a name, an earlier release":        {named, 7, peer.Contact{Addr: "10.0.0.1:7101", Run: 0}, nowhere},
		"an IP, another run reports":        {numbered, 8, peer.Contact{Addr: "10.0.0.1:7101", Run: 7}, nowhere},
		"an IP, not reached":                {numbered, 7, peer.Contact{}, nowhere},
		"an IP, a new leader":               {numbered, 0, peer.Contact{}, there},
		"an IP, an earlier release":         {numbered, 7, peer.Contact{Addr: "10.0.0.1:7101", Run: 0}, there},
	} {
		var w probeAddresses
		w.reset()
		if tt.reported != 0 {
			w.noteReport(failover.Report{Node: "n1", Run: tt.reported})
		}
		if tt.reached.Addr != "" {
			w.noteContact("n1", tt.reached)
		}
		got := nowhere
		if m, known := w.locate(tt.member); known {
			got = m.Companion + " " + m.Postgres
		}
		if got != tt.want {
			t.Errorf("%s: locate = %q, want %q", name, got, tt.want)
		}
	}
}
