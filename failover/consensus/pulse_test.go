package consensus_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/heliosdb/helios/failover/consensus"
)

// heartbeatInterval is the interval between heartbeats of a leader in these tests.
const heartbeatInterval = 200 * time.Millisecond

// An idle leader contacts all followers at the same time, and not more often than necessary: waking
// up costs more than the messages.
func TestAnIdleLeaderContactsAllFollowersTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newWiredCluster(t, "n1", "n2", "n3")
		leader := c.awaitLeader()
		time.Sleep(5 * time.Second)
		moments := map[time.Duration]int{}
		start := time.Now()
		leader.wire.intercept(func(raft.ServerID, *raft.AppendEntriesRequest) bool {
			moments[time.Since(start)]++
			return false
		})
		const seconds = 20
		time.Sleep(seconds * time.Second)
		leader.wire.intercept(nil)
		onBeat, alone := 0, 0
		for _, messages := range moments {
			if messages == 2 {
				onBeat++
			} else {
				alone++
			}
		}
		if beats := int(seconds * time.Second / heartbeatInterval); onBeat < beats-1 || onBeat > beats+1 {
			t.Errorf("in %d s the leader contacted both followers %d times, want %d", seconds, onBeat, beats)
		}
		if alone > 3*seconds {
			t.Errorf("in %d s the leader contacted a single follower %d times, want %d at most", seconds, alone, 3*seconds)
		}
	})
}

func TestFollowersSoonKnowWhatIsCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "n1", "n2", "n3")
		leader := c.awaitLeader()
		for number := 100; number < 110; number++ {
			time.Sleep(3 * time.Second)
			ok(t, leader.Propose(c.within(time.Minute), numbered(number)))
			c.wantSpread(number, 2*heartbeatInterval+20*time.Millisecond)
		}
	})
}

// A lost entry is sent again soon, although raft itself would wait longer.
func TestALostEntryIsSentAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newWiredCluster(t, "n1", "n2", "n3")
		leader := c.awaitLeader()
		for number := 100; number < 110; number++ {
			time.Sleep(3 * time.Second)
			lost := map[raft.ServerID]bool{}
			leader.wire.intercept(func(to raft.ServerID, m *raft.AppendEntriesRequest) bool {
				lose := len(m.Entries) > 0 && !lost[to]
				lost[to] = lost[to] || lose
				return lose
			})
			begun := time.Now()
			ok(t, leader.Propose(c.within(time.Minute), numbered(number)))
			leader.wire.intercept(nil)
			took := time.Since(begun)
			c.wantSpread(number, 3*heartbeatInterval)
			if len(lost) != 2 || took > 3*heartbeatInterval {
				t.Errorf("an entry that was lost to %d followers was committed after %v, want three heartbeats at most", len(lost), took)
			}
		}
	})
}

// A returning node soon finds the leader and gets the entries that it missed, however long it was
// away.
func TestAReturningNodeSoonFindsTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "n1", "n2", "n3")
		leader := c.awaitLeader()
		away := c.others(leader)[0]
		for _, gone := range []time.Duration{2 * time.Second, time.Minute} {
			c.cut(away)
			time.Sleep(gone)
			if name, _ := away.Leader(); name != "" {
				t.Fatalf("%s still has the leader %s while it is isolated", away.name, name)
			}
			c.heal(away)
			back := time.Now()
			c.await("leader on the node", func() bool { name, _ := away.Leader(); return name == leader.name })
			if took := time.Since(back); took > heartbeatInterval+20*time.Millisecond {
				t.Errorf("after %v away, the node found the leader in %v, want one heartbeat at most", gone, took)
			}
		}
		if c.awaitLeader() != leader {
			t.Error("the returning node caused an election")
		}
	})
}

// A restarted node has all entries, but applies only those of its snapshot until it learns the
// commit index.
func TestARestartedNodeSoonKnowsTheState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "n1", "n2", "n3")
		leader := c.awaitLeader()
		for number, gone := range []time.Duration{50 * time.Millisecond, time.Second, time.Minute} {
			number += 100
			ok(t, leader.Propose(c.within(time.Minute), numbered(number)))
			time.Sleep(5 * time.Second)
			restarted := c.others(leader)[0]
			c.cut(restarted)
			ok(t, restarted.Close())
			time.Sleep(gone)
			restarted = c.open(restarted.name)
			back := time.Now()
			c.await("the state on the node", func() bool { return has(restarted.State(), number) })
			// The transport waits up to a second for answers that were pending when the node was
			// closed.
			limit := time.Second + 4*heartbeatInterval
			if gone < heartbeatInterval { // the leader may not notice the absence before raft's own check
				limit += 2 * consensus.RaftCommitInterval
			}
			if took := time.Since(back); took > limit {
				t.Errorf("after %v away, the node had the state in %v, want %v at most", gone, took, limit)
			}
		}
	})
}

// Repairs that do not help become less frequent, since each repair adds an entry to the log on
// every disk.
func TestRepairsBecomeLessFrequent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newWiredCluster(t, "n1", "n2", "n3")
		leader := c.awaitLeader()
		time.Sleep(5 * time.Second)
		var first, last uint64
		leader.wire.intercept(func(_ raft.ServerID, m *raft.AppendEntriesRequest) bool {
			for _, e := range m.Entries {
				if first == 0 {
					first = e.Index
				}
				last = max(last, e.Index)
			}
			return len(m.Entries) > 0
		})
		proposed := make(chan error, 1)
		go func() { proposed <- leader.Propose(c.within(5*time.Minute), numbered(100)) }()
		time.Sleep(2 * time.Minute)
		leader.wire.intercept(nil)
		if tries := last - first; tries < 5 || tries > 20 {
			t.Errorf("%d repairs in two minutes without an arriving entry, want 5 to 20", tries)
		}
		begun := time.Now()
		ok(t, <-proposed)
		if took := time.Since(begun); took > 15*time.Second {
			t.Errorf("committed %v after entries arrived again, want 15 s at most", took)
		}
	})
}

// During a transfer of leadership no command is committed, so a transfer that cannot succeed must
// end soon.
func TestAFailingTransferEndsSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newWiredCluster(t, "n1", "n2", "n3")
		leader := c.awaitLeader()
		time.Sleep(5 * time.Second)
		to := c.others(leader)[0]
		leader.wire.intercept(func(id raft.ServerID, m *raft.AppendEntriesRequest) bool {
			return string(id) == to.name && len(m.Entries) > 0
		})
		ok(t, leader.Propose(c.within(time.Minute), numbered(100)))
		begun := time.Now()
		if err := leader.Transfer(c.within(time.Minute), to.name); err == nil {
			t.Fatal("leadership went to a node that lacks an entry")
		}
		c.wantDecision(leader, 101, begun)
	})
}

// Repeated transfers to an unreachable node that lacks entries must not stop the log either.
func TestTransfersToAnUnreachableNodeKeepTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "n1", "n2", "n3")
		leader := c.awaitLeader()
		away := c.others(leader)[0]
		c.cut(away)
		ok(t, leader.Propose(c.within(time.Minute), numbered(100)))
		time.Sleep(5 * time.Second)
		for range 3 {
			if err := leader.Transfer(c.within(time.Minute), away.name); err == nil {
				t.Fatal("leadership went to a node that is away")
			}
		}
		c.wantDecision(leader, 101, time.Now())
		c.heal(away)
		c.agree(c.awaitLeader())
	})
}
