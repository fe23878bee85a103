package server

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/heliosdb/helios/server/internal/membership"
)

// votersAre returns a condition: both the log and the Raft cluster have exactly these voters.
func (c *testCluster) votersAre(at string, want ...string) func() bool {
	return func() bool {
		var inLog, inRaft []string
		for _, m := range membership.OtherVoters(c.members[at].State(), "") {
			inLog = append(inLog, m.Name)
		}
		for _, s := range c.members[at].log.Servers() {
			if s.Voter {
				inRaft = append(inRaft, s.Name)
			}
		}
		slices.Sort(inRaft)
		return slices.Equal(inLog, want) && slices.Equal(inRaft, want)
	}
}

// restartVoting restarts a companion, with or without nonvoter.
func (c *testCluster) restartVoting(name string, votes bool) {
	old := c.members[name]
	old.end()
	old.postgres.Close()
	c.nonVoters[name], c.dirs[name] = !votes, old.dir
	c.start(name, old.node)
}

func TestTheConfigurationDecidesWhetherAMemberVotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "n1", "n2", "n3")
		c.nonVoters["n4"] = true
		c.start("n4", newFakeNode("n4"))
		c.await("all are members", c.ready("n4", "n1"))
		c.await("n4 has no vote", c.votersAre("n1", "n1", "n2", "n3"))
		c.restartVoting("n4", true)
		c.await("n4 votes", c.votersAre("n1", "n1", "n2", "n3", "n4"))
		c.restartVoting("n2", false)
		c.await("n2 has no vote", c.votersAre("n1", "n1", "n3", "n4"))
	})
}

func TestAVoterThatIsNeededKeepsItsVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := readyCluster(t)
		c.members["n3"].end()
		c.restartVoting("n2", false)
		time.Sleep(30 * time.Second)
		if !c.votersAre("n1", "n1", "n2", "n3")() {
			t.Fatalf("the voters have changed to %v while n3 is away", c.members["n1"].log.Servers())
		}
		c.restartVoting("n3", true)
		c.await("n2 has no vote", c.votersAre("n1", "n1", "n3"))
	})
}
