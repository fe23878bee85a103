package companion_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/heliosdb/helios/integration_test/internal/harness"
	"github.com/heliosdb/helios/internal/companion/restorecmd"
	"github.com/heliosdb/helios/internal/lab/companions"
	"github.com/heliosdb/helios/topology"
)

var companionIsKilled = nodeFault{(*companions.Node).KillCompanion, restart}

// failingOver returns a round that causes a fault on the primary's node, and ends it after the
// failover.
func failingOver(f nodeFault) campaignRound {
	return func(r *campaign) {
		old := r.begin(true)
		r.inject(f.inject(old))
		r.must(r.awaitSuccessor(r.limit(), old))
		r.repair(old, f.repair)
	}
}

// crashTwice crashes the primary. When the new primary has acknowledged writes, it crashes too.
func (r *campaign) crashTwice() {
	first := r.begin(true)
	r.inject(first.Kill())
	r.must(r.awaitSuccessor(r.limit(), first))
	second := r.primary()
	r.must(first.Start()) // two of three companions must run
	r.must(second.Kill())
	r.mayFailOver(second)
	r.repair(second, restart)
}

// mayFailOver waits a few seconds for a successor of old, in a fault in which the cluster may have
// to wait until old is back.
func (r *campaign) mayFailOver(old *companions.Node) {
	if r.awaitSuccessor(harness.Within(r.t, 5*time.Second), old) != nil {
		r.t.Logf("CAMPAIGN %s, round %d: no failover within 5s; %s returns", r.result.fault.name, r.round+1, old.Name)
	}
}

// switchover moves the primary without a fault.
func (r *campaign) switchover() {
	r.switchTo(r.standby(r.begin(false)))
	r.repaired = time.Now()
}

func (r *campaign) switchTo(to *companions.Node) {
	r.t.Helper()
	_, err := operator(r.t, r.c.Nodes...).Switchover(r.limit(), to.Name)
	r.must(err)
	if now := r.primary(); now != to {
		r.must(fmt.Errorf("after a switchover to %s the primary is %s", to.Name, now.Name))
	}
}

// killInSwitchover kills and restarts the primary's companion when a switchover stops its server.
func (r *campaign) killInSwitchover() {
	old := r.begin(false)
	asked, ctx, ordered := operator(r.t, r.c.Nodes...), r.limit(), make(chan error, 1)
	go func() {
		_, err := asked.Switchover(ctx, r.standby(old).Name)
		ordered <- err
	}()
	r.must(harness.Poll(ctx, 2*time.Millisecond, func() error {
		if conn, err := reach(ctx, old); err == nil {
			return errors.Join(errors.New("the switchover has not stopped "+old.Name), conn.Close(ctx))
		}
		return context.Cause(ctx)
	}))
	r.inject(old.KillCompanion())
	r.repair(old, restart)
	r.t.Log("the order has returned:", <-ordered)
}

// revertDisk puts the primary back to a snapshot that lacks acknowledged rows. In one round all
// machines are off meanwhile, and in the next the cluster is paused.
func (r *campaign) revertDisk() {
	snapshot := r.ready()
	r.must(snapshot.Snapshot(r.limit()))
	_, err := r.awaitHealthy(r.limit())
	r.must(errors.Join(err, r.awaitWrites(r.limit(), 100)))
	if r.ready() != snapshot { // on a busy machine the copy may take longer than the lease
		r.switchTo(snapshot)
		_, err := r.awaitHealthy(r.limit())
		r.must(err)
	}
	old := r.begin(true)
	if r.round%2 == 0 {
		r.inject(r.onAll((*companions.Node).Kill))
		r.must(old.RevertDisk())
		r.repair(old, func(*companions.Node) error { return r.onAll(restart) })
		return
	}
	r.order("pause")
	r.inject(old.Kill())
	r.must(old.RevertDisk())
	started := time.Now()
	r.must(old.Start())
	// An operator would resume when the node is up. A companion that distrusts its data never reports that.
	_, err = r.c.Await(harness.Within(r.t, 2*time.Second), old.Name+" is up", func(b *topology.Bulletin) bool {
		return slices.ContainsFunc(b.Nodes, func(n topology.Reported) bool {
			return n.Name == old.Name && n.State == "up" && n.StartedAt.After(started)
		})
	})
	r.t.Log("FIGURES the reverted node is up while the cluster is paused:", err == nil)
	r.repaired = time.Now()
	r.order("resume")
}

// order runs a helios command that must succeed.
func (r *campaign) order(args ...string) {
	r.t.Helper()
	if said, err := r.helios(args...); err != nil {
		r.must(fmt.Errorf("helios %v: %w: %s", args, err, said))
	}
}

// emptyDisk removes the data and the state of the primary, and starts it with its usual command.
// In every other round the primary is the first node, and is back at once. In the others it is back
// after the failover.
func (r *campaign) emptyDisk() {
	if first := r.c.Nodes[0]; r.round%2 == 0 && r.ready() != first {
		r.switchTo(first)
		_, err := r.awaitHealthy(r.limit())
		r.must(err)
	}
	old := r.begin(true)
	r.inject(old.Kill())
	r.must(old.EmptyDisk())
	if r.round%2 == 1 {
		r.must(r.awaitSuccessor(r.limit(), old))
	}
	r.repair(old, restart)
}

// foreignTimeline lets a restore drill write its timeline to the archive. A replica restarts and
// finds it there, and then the primary crashes.
func (r *campaign) foreignTimeline() {
	primary := r.ready()
	r.switchWAL(primary)
	r.restoreDrill()
	r.must(r.awaitWrites(r.limit(), 100))
	replica := r.standby(primary)
	r.must(replica.Kill())
	r.must(replica.Start())
	ctx := harness.Within(r.t, 5*time.Second) // a replica may be unable to start with that timeline
	r.t.Log("FIGURES the restarted replica takes sessions:", harness.Poll(ctx, 20*time.Millisecond, func() error {
		conn, err := reach(ctx, replica)
		if err != nil {
			return err
		}
		return conn.Close(ctx)
	}) == nil)
	r.must(r.awaitWrites(r.limit(), 100))
	r.helios("status") // for the log
	r.fault = time.Now()
	r.inject(primary.Kill())
	r.mayFailOver(primary)
	r.repair(primary, restart)
}

// hangArchive crashes the primary while the archive answers no command. All nodes must be healthy before
// the archive is back.
func (r *campaign) hangArchive() {
	old := r.begin(true)
	r.must(errors.Join(r.archive.Hang(), old.Kill()))
	r.must(r.awaitSuccessor(r.limit(), old))
	r.repair(old, restart)
	_, err := r.awaitHealthy(r.limit())
	r.inject(err)
	for _, n := range r.c.Nodes { // in the next round, the nodes must find out again that the archive hangs
		r.must(os.RemoveAll(filepath.Join(n.Dir, restorecmd.LateFile)))
	}
}
