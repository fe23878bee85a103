package agent

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/heliosdb/helios/failover"
	"github.com/heliosdb/helios/internal/wait"
)

// Around is what the other companions answered when this one asked them all.
type Around struct {
	Voters  int            // voting members, including this one if it votes
	Silent  int            // voters that have not told their primary
	Stopped int            // silent voters that have announced their stop, and whose ports are closed
	Epoch   failover.Epoch // the newest epoch with a primary that any of the companions knows
	Primary string         // primary of Epoch
}

// replaced returns the name of another node that is the primary of a newer epoch than the given one.
// It returns "" if no such node is known.
func (a Around) replaced(self string, epoch failover.Epoch) string {
	if a.Epoch > epoch && a.Primary != self {
		return a.Primary
	}
	return ""
}

// outvoted reports whether the silent voters could elect a primary without this node. A closed port
// alone does not show that a voter is stopped: a firewall or an outdated address looks the same. One
// announcement may be outdated too, so only those of a majority count.
func (a Around) outvoted() bool { return a.Silent > a.Voters/2 && a.Stopped <= a.Voters/2 }

const (
	// askOthersTimeout is the time limit for the answers of the other companions.
	askOthersTimeout = time.Second
	// askOthersInterval is the time between two questions while the primary has no lease. It is
	// also the shortest time between two checks of the lease.
	askOthersInterval = 200 * time.Millisecond
	// If too many voters give no answer, the agent asks again. It stops the primary after minSilences
	// such rounds in a row. One round may fail because the machine has just resumed.
	minSilences = 2
)

// A stepDown contains the reasons to stop a primary, or to make it refuse writes, because another node
// may be the primary.
type stepDown struct {
	mustStop      string        // why a primary without a lease must be stopped; "" if it may run
	stopped       string        // why an isolated primary was stopped; "" if none was stopped since the last start
	refusesWrites bool          // the server must refuse writes: it has no lease and may have been replaced
	replacedSince time.Duration // when assignments began to name another primary; 0 if the current one does not
	awayUntil     time.Duration // end of this companion's announced absence; 0 if none is announced
}

// noteAssignment measures for how long assignments have named another primary than self.
func (s *stepDown) noteAssignment(as failover.Assignment, self string, now time.Duration) {
	if as.Primary.Name == "" || as.Primary.Name == self || as.Phase == failover.PhaseFenced {
		s.replacedSince = 0
	} else if s.replacedSince == 0 {
		s.replacedSince = now
	}
}

// isolationRules are the rules for judging an isolation.
type isolationRules struct {
	self    string
	epoch   failover.Epoch // the epoch of which this node is the primary
	grace   time.Duration
	lenient bool // stop only if there is another primary, not because others are silent
}

// An isolation tracks for how long a primary without a lease has been unable to reach enough voters
// to rule out another primary.
type isolation struct {
	since    time.Duration // when the first question with too many silent voters was sent
	silences int           // number of such questions in a row
}

// update handles the answers to a question. The parameter asked is the time at which the question
// was sent. update returns why the primary must be stopped; "" if it may run.
func (s *isolation) update(seen Around, asked, now time.Duration, r isolationRules) string {
	if other := seen.replaced(r.self, r.epoch); other != "" {
		return fmt.Sprintf("%s is the primary of epoch %d", other, seen.Epoch)
	}
	if !seen.outvoted() || r.lenient {
		*s = isolation{}
		return ""
	}
	if s.silences == 0 {
		s.since = asked
	}
	s.silences++
	if s.silences < minSilences || now-s.since < r.grace {
		return ""
	}
	return fmt.Sprintf("it has no lease, and %d of %d voters are unreachable and may have elected another primary", seen.Silent, seen.Voters)
}

// watchLease asks the other companions while the primary has no lease. It returns when ctx ends.
func (a *Agent) watchLease(ctx context.Context) {
	if a.cfg.Around == nil {
		return
	}
	var alone isolation
	patience := quickAnswer
	next := time.NewTimer(wait.Next(askOthersInterval))
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-next.C:
		}
		if a.lacksLease() {
			a.refuseWritesUnlessReached(ctx, patience)
			patience = max(patience, a.askOthers(ctx, &alone))
			if a.checks.latest().diskStall.CommitsWait || a.reads.checkDisks() != nil { // the step that would stop it may wait for that disk
				if err := a.stopIsolated(ctx); err != nil {
					a.log.ErrorContext(ctx, "could not stop the hung PostgreSQL", "error", err)
				}
			}
			next.Reset(wait.Next(askOthersInterval))
		} else {
			alone, patience = isolation{}, quickAnswer
			a.noteIsolation("", a.clock())
			every, left := askOthersInterval, a.LeaseRemaining()
			if left >= time.Second { // the lease stays valid for at least a second
				every = time.Second
			}
			// Check again as soon as the lease ends.
			next.Reset(min(wait.Next(every), cmp.Or(left, every)))
		}
	}
}

// lacksLease reports whether the server runs as a primary without a valid lease. Before the leader has
// assigned a role to this node, lacksLease returns true only if the node has been a primary of this
// cluster. The guard then makes the server refuse writes, but the agent does not stop it.
func (a *Agent) lacksLease() bool {
	if a.LeaseRemaining() > 0 || !a.pg.Running() {
		return false
	}
	wasPrimary := a.cfg.Guard != nil && a.promises.get().PrimaryEpoch != 0
	a.mu.Lock()
	defer a.mu.Unlock()
	runsAsPrimary := a.process.known && !a.facts.Recovery
	return (a.assigned || wasPrimary) && runsAsPrimary
}

// quickAnswer is the first time limit for the answers of the other companions. If too few answer in
// time, a primary without a lease refuses writes. This limit is short, so that it normally does so
// before another primary takes writes.
const quickAnswer = 100 * time.Millisecond

// refuseWritesUnlessReached makes the primary refuse writes if the companions that answer within the
// given time cannot rule out another primary. It is not enough that commits wait for the lease:
// PostgreSQL reports a commit as successful if the client cancels the wait.
func (a *Agent) refuseWritesUnlessReached(ctx context.Context, patience time.Duration) {
	if a.isRefusingWrites() {
		return
	}
	quick, cancel := context.WithTimeoutCause(ctx, patience, fmt.Errorf("no answer within %v", patience))
	defer cancel()
	seen := a.cfg.Around(quick)
	mustRefuse := ctx.Err() == nil && a.lacksLease() && a.mayBeReplaced(seen)
	if mustRefuse && a.setRefusesWrites(true) {
		a.log.WarnContext(ctx, "the primary has no lease and may have been replaced: refusing writes", "voters", seen.Voters, "unreachable", seen.Silent)
	}
}

// mayBeReplaced reports whether another node may be the primary.
func (a *Agent) mayBeReplaced(seen Around) bool {
	return seen.outvoted() || seen.replaced(a.cfg.Name, a.promises.get().PrimaryEpoch) != ""
}

// askOthers asks all other companions once. If they rule out another primary, and the primary has
// refused writes, it takes writes again. Then askOthers returns a longer time limit for answers.
func (a *Agent) askOthers(parent context.Context, alone *isolation) (took time.Duration) {
	ctx, cancel := context.WithTimeoutCause(parent, askOthersTimeout, fmt.Errorf("no answer within %v", askOthersTimeout))
	defer cancel()
	asked := a.clock()
	seen := a.cfg.Around(ctx)
	if parent.Err() != nil {
		return 0
	}
	if !a.mayBeReplaced(seen) && a.setRefusesWrites(false) {
		took = 2 * (a.clock() - asked) // the answers are slow: give them more time
	}
	paused := a.cfg.State != nil && a.cfg.State().Paused
	why := alone.update(seen, asked, a.clock(), isolationRules{
		self: a.cfg.Name, epoch: a.promises.get().PrimaryEpoch, grace: a.cfg.HardStopGrace, lenient: paused || a.cfg.Fencing == FencingRelaxed,
	})
	if !a.noteIsolation(why, asked) {
		*alone = isolation{}
	}
	return took
}

// noteIsolation records the result of a question: the reason to stop the primary, or "" if it may
// run. It returns false if the server has ended since the question was sent: the answer is not
// about the server that runs now.
func (a *Agent) noteIsolation(why string, asked time.Duration) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.downSince > asked {
		return false
	}
	if !a.assigned {
		why = "" // nothing is stopped before the first assignment
	}
	a.stepDown.mustStop = why
	if why != "" {
		notify(a.wake)
	}
	return true
}

// stopIsolated ends a primary that may have been replaced. Clients that still reach it would read
// old data. The server is started again when the leader can be reached.
func (a *Agent) stopIsolated(ctx context.Context) error {
	a.mu.Lock()
	why := a.stepDown.mustStop
	if why == "" || a.LeaseRemaining() > 0 {
		a.mu.Unlock()
		return nil // the reason is gone, or a lease arrived
	}
	a.stepDown.stopped = "stopped until the cluster is reachable: " + why
	a.reason = a.stepDown.stopped
	a.mu.Unlock()
	a.lease.GiveBack(a.clock())
	a.log.WarnContext(ctx, "the primary is isolated: stopping PostgreSQL until the cluster is reachable", "because", why)
	return a.pg.HardStop(ctx, time.Second)
}
