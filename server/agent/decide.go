package agent

import (
	"time"

	"github.com/heliosdb/helios/failover"
)

// A view is the input of decide().
type view struct {
	self       string
	promise    promise
	assigned   bool // there was an assignment since this agent's start
	assignment failover.Assignment

	data            bool          // there is a data directory
	standby         bool          // the server is a standby, or will be one when it starts
	running         bool          // the postmaster runs
	known           bool          // the server has reported its state since its start
	startingFor     time.Duration // time since the start of a server whose state is not known yet
	foreign         bool          // the server belongs to another cluster
	diverged        bool          // the server is a standby with WAL that is not in the primary's history
	unproven        bool          // the server's last WAL may come from a primary that never became ready
	lacking         bool          // the server lacks WAL that a primary must have
	unchecked       bool          // the server is not known to have all WAL that a primary must have
	pinned          bool          // the server is a standby that must be restarted to follow the primary's timeline
	logBehind       bool          // the local copy of the log is behind the assignment
	replaying       bool          // the server is a standby that has not replayed all of its WAL, so only its files show where its WAL ends
	cloneWanted     bool          // an operator wants the data directory cloned again
	upgrading       bool          // a major upgrade is exchanging the data, or has yet to look at it
	walRemoved      bool          // no source has the WAL that the standby needs next
	stoppedInEpoch  bool          // the server was stopped for a switchover in this epoch
	isolated        bool          // the server is a primary without a lease and must be stopped
	stoppedIsolated bool          // the server was stopped because it was isolated
	leaderKnowsDown bool          // the leader has received the report that the server is down, and sent the assignment in answer to it
	downFor         time.Duration
	replacedFor     time.Duration // time since the first assignment that names another primary
	grace           time.Duration
}

// A step is the next action on the server.
type step string

const (
	stepNone         step = "wait"
	stepStayPrimary  step = "be primary"           // the server is the primary and continues
	stepFollow       step = "follow"               // the server is a standby and takes its WAL from the primary
	stepStartPrimary step = "start as primary"     // the primary crashed, and no other node took over
	stepStartStandby step = "start as standby"     // without a primary to follow yet
	stepHardStop     step = "stop hard"            // another node is the primary
	stepStopIsolated step = "stop while isolated"  // another node may be the primary
	stepStopLacking  step = "stop without all WAL" // the primary has lost WAL that other nodes have
	stepRejoin       step = "rejoin"               // become a standby of the primary in the quickest safe way
	stepClone        step = "clone"                // an operator wants it, or no other way is left
)

// restartPatience is how long the agent waits for the leader to replace a crashed primary. After
// that it starts the server again.
const restartPatience = 500 * time.Millisecond

// decide returns the next step. It has no side effects.
func decide(v view) step {
	runsAsPrimary := v.running && v.known && !v.standby
	switch {
	case v.running && v.foreign && !v.cloneWanted:
		return stepNone // the server was given to this companion by mistake, and may be in use
	case v.assigned && v.isolated && runsAsPrimary:
		return stepStopIsolated // whatever the last assignment says
	case v.lacking && v.running && !v.standby:
		return stepStopLacking
	case !v.assigned, v.assignment.Epoch < v.promise.newest():
		return stepNone // no assignment yet, or one that is older than a promise
	case !v.data, v.upgrading:
		return stepNone
	case v.assignment.Phase == failover.PhaseFenced:
		return decideFenced(v)
	case v.assignment.Phase != failover.PhaseElected && v.assignment.Phase != failover.PhaseReady, v.assignment.Primary.Name == "":
		return stepNone
	case v.assignment.Primary.Name == v.self:
		return decidePrimary(v)
	default:
		return decideStandby(v)
	}
}

// decideFenced returns the next step while the cluster has no primary. A stopped standby is
// started so that it can report its position. A running primary is left running, since it may be
// elected again; its commits are not confirmed.
func decideFenced(v view) step {
	if !v.running && v.standby && !v.stoppedInEpoch {
		return stepStartStandby
	}
	return stepNone
}

// decidePrimary returns the next step of the node that the assignment names as the primary.
func decidePrimary(v view) step {
	stillElected := v.promise.PrimaryEpoch == v.assignment.Epoch && v.leaderKnowsDown
	hasClusterData := !v.unchecked && !v.foreign
	hasWaited := v.stoppedIsolated || v.downFor >= restartPatience
	switch {
	case v.running && v.known && !v.standby:
		return stepStayPrimary
	case v.running || v.standby || v.assignment.Phase != failover.PhaseReady:
		return stepNone // Promote starts or promotes it
	case stillElected && hasClusterData && hasWaited:
		return stepStartPrimary
	default:
		return stepNone
	}
}

// decideStandby returns the next step of a node that is to follow another primary.
func decideStandby(v view) step {
	elsewhere := v.promise.PrimaryEpoch < v.assignment.Epoch
	mayFollow := v.running && !v.diverged
	endUnknown := v.unproven && v.replaying
	switch {
	case v.running && !v.known:
		return decideUnseen(v)
	case v.running && !v.standby:
		// If this server was elected in an older epoch, it has been replaced. Otherwise wait until
		// the assignments have named another primary for the grace time.
		if elsewhere || v.replacedFor >= v.grace {
			return stepHardStop
		}
		return stepNone
	case v.unproven && v.logBehind:
		return stepNone // the log will show whether the cluster has this WAL
	case v.cloneWanted && v.assignment.Phase == failover.PhaseReady: // before PhaseReady, the new primary may lack commits that this node has
		return stepClone
	case mayFollow && v.unproven && v.assignment.Phase != failover.PhaseReady:
		return stepNone // do not follow yet: the old WAL would then count as WAL of this epoch
	case v.walRemoved && v.assignment.Phase == failover.PhaseReady:
		return stepClone
	case mayFollow && endUnknown, v.pinned && v.assignment.Phase == failover.PhaseReady:
		return stepRejoin
	case mayFollow:
		return stepFollow
	case v.assignment.Phase == failover.PhaseReady:
		return stepRejoin
	case !v.running && v.standby && !v.stoppedInEpoch:
		return stepStartStandby
	default:
		return stepNone // the start of the new timeline is not known until the primary is ready
	}
}

// unseenPatience is how long a started server usually needs until it accepts connections.
const unseenPatience = time.Second

// decideUnseen returns the next step for a server that accepts no connections yet. A standby may
// need more WAL of the primary first, for one of two reasons. After pg_rewind or pg_basebackup it
// is not consistent yet. Or a transaction with more than 64 subtransactions was open
// (STANDBY_SNAPSHOT_PENDING in standby.h).
func decideUnseen(v view) step {
	switch {
	case !v.standby, v.assignment.Phase != failover.PhaseReady, v.startingFor < unseenPatience, v.unproven && v.logBehind:
		return stepNone
	case v.cloneWanted, v.walRemoved:
		return stepClone
	case v.unproven, v.diverged, v.pinned:
		return stepRejoin
	default:
		return stepFollow
	}
}
