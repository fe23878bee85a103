package consensus_test

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/failover/consensus"
)

// wipe closes a node, deletes its log, and opens it again.
func (c *cluster) wipe(m *member) *member {
	c.t.Helper()
	ok(c.t, m.Close())
	ok(c.t, os.RemoveAll(m.dir))
	return c.open(m.name)
}

// Only the leader and one follower have an entry. The follower loses its log, and the leader is away.
func TestANodeThatLostItsLogElectsNoLeaderWithoutCommittedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "n1", "n2", "n3")
		leader := c.awaitLeader()
		behind, forgetful := c.others(leader)[0], c.others(leader)[1]
		c.cut(behind)
		ok(t, leader.Propose(c.within(time.Minute), numbered(7)))
		c.cut(leader)
		forgetful = c.wipe(forgetful)
		c.heal(behind)
		for range 2 { // a restart does not give the vote back
			time.Sleep(20 * time.Second)
			if name, _ := behind.Leader(); name != "" {
				t.Fatalf("%s leads without an entry that was committed", name)
			}
			ok(t, forgetful.Close())
			forgetful = c.open(forgetful.name)
		}
		c.heal(leader)
		c.await("entry on all nodes", func() bool { return c.every(func(m *member) bool { return has(m.State(), 7) }) })

		c.cut(c.awaitLeader()) // the node has caught up, and its vote counts
		c.agree(c.awaitLeader())
	})
}

func TestNodesThatLostTheirLogsComeBackIfAllVotersAreThere(t *testing.T) {
	for name, tt := range map[string]struct {
		voters []string
		lost   int
	}{
		"one of two":   {[]string{"n1", "n2"}, 1},
		"one of three": {[]string{"n1", "n2", "n3"}, 1},
		"two of three": {[]string{"n1", "n2", "n3"}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, tt.voters...)
				leader := c.awaitLeader()
				ok(t, leader.Snapshot())
				for _, m := range c.others(leader)[:tt.lost] {
					c.cut(m)
				}
				time.Sleep(5 * time.Second)
				for _, m := range c.others(leader)[:tt.lost] {
					c.wipe(m)
				}
				c.agree(c.awaitLeader())
			})
		})
	}
}

// The leader stays, and remembers that the follower had all entries.
func TestANodeWhoseLogWasPutBackCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "n1", "n2", "n3")
		leader := c.awaitLeader()
		m, snapshot := c.others(leader)[0], filepath.Join(t.TempDir(), "snapshot")
		ok(t, os.CopyFS(snapshot, os.DirFS(m.dir)))
		for range 5 {
			c.agree(leader)
		}
		term, want := leader.Term(), highest(leader.State())
		ok(t, m.Close())
		m = c.openIn(snapshot, m.name, m.addr)
		c.await("newest entry on the node", func() bool { return has(m.State(), want) })
		if leader.LeaderTerm() != term {
			t.Errorf("the leader's term is %d, want still %d", leader.LeaderTerm(), term)
		}
	})
}

func TestANodeThatAClusterHasCalledCreatesNone(t *testing.T) {
	first := threeOnLoopback(t, consensus.Timings{})[0]
	called, addr := onLoopback(t, "n4", consensus.Timings{})
	if first.Reach(t.Context(), "n4", addr) != nil || called.ClusterID() != first.ClusterID() || !called.Fresh() {
		t.Fatalf("after a call the node has cluster %d, want %d and no log", called.ClusterID(), first.ClusterID())
	}
	member := *numbered(4).Join
	member.Name = "n4"
	wantError(t, "Bootstrap", called.Bootstrap(t.Context(), member), consensus.ErrExists)
}
