package consensus_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/failover/consensus"
)

// hangInWrite makes the leader wait for its disk. The function resume may be called more than once.
func (c *cluster) hangInWrite(leader *member) (resume func()) {
	resume = sync.OnceFunc(leader.HangDisk())
	c.t.Cleanup(resume)
	wantError(c.t, "Propose", leader.Propose(c.within(time.Millisecond), numbered(1)), errTimeout)
	return resume
}

// wantVerified checks for some time that the leader could grant the leases of a primary.
func (c *cluster) wantVerified(leader *member, d time.Duration) {
	c.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		ok(c.t, leader.Verify(c.within(800*time.Millisecond)))
	}
}

func TestALeaderWithASlowDiskStays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "n1", "n2", "n3")
		leader := c.awaitLeader()
		term, resume := leader.Term(), c.hangInWrite(leader)
		c.wantVerified(leader, 4*time.Second)
		resume()
		c.agree(leader)
		if got := leader.LeaderTerm(); got != term {
			t.Errorf("it leads in term %d, want %d", got, term)
		}
	})
}

func TestALeaderWhoseDiskHangsIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "n1", "n2", "n3")
		old := c.awaitLeader()
		resume := c.hangInWrite(old)
		time.Sleep(6 * time.Second)
		if leads := <-old.Leadership(); leads {
			t.Error("Leadership still reports true")
		}
		wantError(t, "Verify", old.Verify(c.within(time.Second)), consensus.ErrNotLeader)
		wantError(t, "Propose", old.Propose(c.within(time.Second), numbered(100)), consensus.ErrNotLeader)
		old.isolated = true // it learns of no other leader while its disk hangs
		c.agree(c.awaitLeader())
		resume()
		old.isolated = false
		c.agree(c.awaitLeader())
		if has(old.State(), 100) {
			t.Error("the refused command was committed")
		}
	})
}

func TestOneOfTwoVotersLeadsOnWhileItsDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "n1", "n2")
		leader := c.awaitLeader()
		resume := c.hangInWrite(leader)
		c.wantVerified(leader, time.Minute)
		resume()
		c.agree(leader)
	})
}

// Without a leader, the primary would get no lease.
func TestALeaderWhoseDiskHangsStaysWhileTheOthersAreNoMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "n1", "n2", "n3")
		leader := c.awaitLeader()
		away := c.others(leader)[0]
		c.cut(away)
		c.hangInWrite(leader)
		c.wantVerified(leader, time.Minute)
		c.heal(away)
		time.Sleep(2 * time.Second)
		wantError(t, "Verify", leader.Verify(c.within(time.Second)), consensus.ErrNotLeader)
	})
}
