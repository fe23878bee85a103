package agent

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/testkit/tier"
)

// An isolatedNode is a node that gets a fixed answer when it asks the other companions.
type isolatedNode struct {
	*testNode
	m      *cluster
	around atomic.Pointer[Around] // the answer
	asked  atomic.Int64           // number of questions
}

// isolatedNode starts a node that is the primary of a cluster of three.
func (m *cluster) isolatedNode(fencing string) *isolatedNode {
	m.t.Helper()
	i := &isolatedNode{m: m}
	i.around.Store(&Around{Voters: 3})
	i.testNode = m.add("n1", func(c *Config) {
		c.Fencing, c.HardStopGrace = fencing, 300*time.Millisecond
		c.Around = func(context.Context) Around { i.asked.Add(1); return *i.around.Load() }
	})
	m.found(async)
	i.exec("CREATE TABLE t (i int)")
	return i
}

// cut disconnects the node from the leader and sets the answer of the other companions.
func (i *isolatedNode) cut(hears Around) {
	i.around.Store(&hears)
	i.m.cut("n1", true)
}

// staysWhileAsking waits until the node has asked the other companions several more times, and
// checks that the server still runs.
func (i *isolatedNode) staysWhileAsking() {
	i.t.Helper()
	until := i.asked.Load() + 6
	await(i.t, "the others to be asked", func() bool { return i.asked.Load() >= until })
	if !i.pg.Running() {
		i.t.Errorf("the server was stopped: %+v", i.Picture())
	}
}

// Most other companions are silent, so the primary is stopped: its readers could see old data. When
// the companions can be reached again, they have elected no other node. The server then continues
// as the primary of the same epoch. It has never given up its role.
func TestAPrimaryThatMayHaveBeenReplacedIsStoppedAndComesBack(t *testing.T) {
	tier.CI(t)
	m := newCluster(t)
	i := m.isolatedNode(FencingStrict)
	lease, cut := i.LeaseRemaining(), time.Now()
	i.mu.Lock()
	answer := i.facts
	i.mu.Unlock()
	i.cut(Around{Voters: 3, Silent: 2})
	await(t, "the server to be stopped", func() bool {
		i.noteFacts(answer) // an answer to an earlier query may arrive at any time, even after the server has ended
		return !i.pg.Running() && i.Picture().Postgres == failover.ServerDown
	})
	i.noteFacts(answer)
	t.Logf("FIGURES stopped %v after the cut; the lease had %v left", time.Since(cut), lease)
	if took := time.Since(cut); took < lease+300*time.Millisecond-50*time.Millisecond {
		t.Errorf("it was stopped after %v, but the lease had %v left", took, lease)
	}
	r := i.Picture()
	if r.GivesBack || r.WantsLease || r.Reason == "" {
		t.Errorf("report = %+v; want it to wait for its lease, with a reason", r)
	}
	i.around.Store(&Around{Voters: 3})
	m.cut("n1", false)
	await(t, "the server to be primary again", func() bool { return i.LeaseRemaining() > 0 })
	i.begin().returns()
	if r := i.Picture(); r.Epoch != 1 || r.Reason != "" {
		t.Errorf("report = %+v, want no problem and epoch 1", r)
	}
}

// There is no leader, but the other companions answer. So they will soon elect one, and the
// primary is not stopped.
func TestAPrimaryThatHearsTheOthersIsNotStopped(t *testing.T) {
	tier.CI(t)
	m := newCluster(t)
	i := m.isolatedNode(FencingStrict)
	i.cut(Around{Voters: 3, Silent: 1})
	i.clockOffset.Store(int64(time.Hour))
	i.staysWhileAsking()
	c := i.begin()
	c.waits(i.testNode)

	// The companion restarts, and there is no assignment since.
	i.around.Store(&Around{Voters: 3, Silent: 2})
	i.halt()
	i.start(m)
	asked := i.asked.Load()
	await(t, "the companion to know its server", func() bool { r := i.Picture(); return r.Postgres == failover.ServerUp && r.Primary })
	c.waits(i.testNode)
	if i.lacksLease() || i.asked.Load() != asked || !i.pg.Running() {
		t.Errorf("a companion acted without an assignment since its start: %+v", i.Picture())
	}
	m.cut("n1", false)
	c.returns()
}

// With fencing=relaxed a primary is not stopped because other companions are silent. It is stopped
// when there is another primary.
func TestARelaxedPrimaryIsStoppedWhenItHearsOfAnother(t *testing.T) {
	tier.CI(t)
	m := newCluster(t)
	i := m.isolatedNode(FencingRelaxed)
	i.cut(Around{Voters: 3, Silent: 2})
	i.staysWhileAsking()
	i.around.Store(&Around{Voters: 3, Silent: 1, Epoch: 2, Primary: "n2"})
	await(t, "the server to be stopped", func() bool { return !i.pg.Running() })
}

// The step after the stop of an isolated primary may come before the agent has recorded the end of the
// server. The last assignment is then from before the isolation. A start would show old rows, and
// commits that were not confirmed.
func TestAnIsolatedPrimaryIsNotStartedAgainByAnOldAssignment(t *testing.T) {
	tier.CI(t)
	i := newCluster(t).isolatedNode(FencingStrict)
	i.halt() // so the end is never recorded
	i.stepDown.stopped = "stopped until the cluster is reachable"
	i.end()
	await(t, "the server to be stopped", func() bool { return !i.pg.Running() })
	if got := decide(i.view()); got != stepNone {
		t.Errorf("the step after the stop is %q, want %q", got, stepNone)
	}
}
