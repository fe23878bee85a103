package failover

import (
	"fmt"

	"github.com/heliosdb/helios/wal"
)

// LocalData describes a data directory whose server is stopped.
type LocalData struct {
	Empty         bool         // the directory does not exist or contains nothing
	SystemID      uint64       // system identifier in pg_control
	Position      wal.Position // end of the WAL on the server's own timeline, or the minimum recovery point if that is higher
	History       wal.History  // history of the server's own timeline
	CleanShutdown bool         // pg_control says that the server was shut down, not that it was running
	CanRewind     bool         // the data has checksums or wal_log_hints, which pg_rewind needs

	// Forgotten means that the cluster's history no longer contains the epoch of the data
	// ([State.Forgotten]). So it is unknown whether the primary of that epoch was ready.
	Forgotten bool

	// Foreign means that the data's timeline belongs to a primary that never became ready (see
	// [State.Astray]). The cluster may have used the same number for another timeline after that.
	Foreign bool

	// Standby means that the server was last run as a standby, so it has written no WAL of its own.
	Standby bool
	// Differs means that the primary lacks WAL of the data, or has other WAL, at a position where the
	// timelines say that both are the same. One of the two has continued from a snapshot.
	Differs bool
}

// mayHaveServed reports whether a primary of this cluster may have written the data itself, or the
// history is too short to tell.
func (d LocalData) mayHaveServed() bool {
	return (!d.Foreign && !d.Standby) || d.Forgotten
}

// Ahead reports whether the data may have acknowledged commits that the primary of timeline target
// lacks, although no failover has given them up. A standby has only WAL that a primary has sent it.
func (d LocalData) Ahead(target wal.Timeline) bool {
	ofKnownPrimary := !d.Foreign && !d.Forgotten
	mayBeAcknowledged := d.Standby || d.Position.Timeline == target
	return d.Differs && ofKnownPrimary && mayBeAcknowledged
}

// A RejoinStep is how a data directory becomes that of a standby.
type RejoinStep string

// The steps, quickest first.
const (
	RejoinStart      RejoinStep = "start"      // start the server as a standby, which also does any crash recovery
	RejoinRewind     RejoinStep = "rewind"     // run pg_rewind, after the WAL past the fork was saved
	RejoinClone      RejoinStep = "clone"      // run pg_basebackup into a new directory, and keep the old one until the new one is complete
	RejoinQuarantine RejoinStep = "quarantine" // do nothing: an operator has to look
)

// A RejoinPlan is the chosen step and the reason for it.
type RejoinPlan struct {
	Step   RejoinStep
	Reason string // for operators
}

// Rejoin decides how the data directory described by local becomes a standby of a primary. The
// parameters history, target and systemID are the primary's timeline history, timeline and system
// identifier.
//
// A fork is the position at which the primary's history leaves a timeline. If the local WAL ends at
// or before every fork, the server is just started, and streams the WAL that it lacks. A crash
// makes no difference, since a standby's crash recovery continues where its WAL ends. If the local
// WAL ends past a fork, the data needs pg_rewind. But pg_rewind treats two timelines with the same
// number as one (rewind_needed in pg_rewind.c). So if the number may have been used twice, only a
// clone is safe. Data of another cluster, or of a timeline that this cluster does not know, is left
// alone.
func Rejoin(local LocalData, history wal.History, target wal.Timeline, systemID uint64) RejoinPlan {
	at := local.Position
	switch {
	case local.Empty:
		return RejoinPlan{RejoinClone, "there is no data"}
	case target == 0 || systemID == 0:
		return RejoinPlan{RejoinQuarantine, "the cluster has no primary to compare with"}
	case local.SystemID != systemID:
		return RejoinPlan{RejoinQuarantine, fmt.Sprintf("the data belongs to another cluster: system identifier %d, not %d", local.SystemID, systemID)}
	case at.Timeline == 0:
		return RejoinPlan{RejoinClone, "the end of its WAL is not known"}
	case local.Ahead(target):
		return RejoinPlan{RejoinQuarantine, fmt.Sprintf("it has WAL up to %s that the primary lacks", at)}
	case local.Differs:
		return RejoinPlan{RejoinClone, fmt.Sprintf("it has written other WAL than the cluster on timeline %s", at.Timeline)} // pg_rewind would miss the fork
	case at.Timeline > target && local.mayHaveServed():
		return RejoinPlan{RejoinQuarantine, fmt.Sprintf("the data is on timeline %s, but the cluster is only on %s", at.Timeline, target)}
	case at.Timeline > target:
		return rewindPlan(local, fmt.Sprintf("timeline %s was never part of the cluster's history", at.Timeline))
	case local.Forgotten:
		return RejoinPlan{RejoinClone, fmt.Sprintf("it is too old: the log no longer shows whether timeline %s is part of the cluster's history", at.Timeline)}
	case local.Foreign:
		return RejoinPlan{RejoinClone, fmt.Sprintf("timeline %s is of a primary that never became ready, and may not be part of the cluster's history", at.Timeline)}
	}
	if plan, ok := differentHistory(local, history, target); ok {
		return plan
	}
	verdict := history.Holds(at, target)
	_, complete := history.Begin(target)
	_, listed := history.Begin(at.Timeline)
	isAncestor := listed || at.Timeline == 1
	if verdict == wal.Undecided && complete && isAncestor {
		verdict = wal.Kept // the numbers in between were skipped
	}
	switch verdict {
	case wal.Kept:
		if local.CleanShutdown {
			return RejoinPlan{RejoinStart, fmt.Sprintf("was shut down at %s, in the history of timeline %s", at, target)}
		}
		return RejoinPlan{RejoinStart, fmt.Sprintf("crashed at %s, in the history of timeline %s", at, target)}
	case wal.Lost:
		return rewindPlan(local, fmt.Sprintf("the WAL ends at %s, past the fork to timeline %s", at, target))
	case wal.Undecided:
	}
	return rewindPlan(local, fmt.Sprintf("the start of the timelines after %s is not known", at.Timeline))
}

// differentHistory looks for a timeline that began at another position in the local data than in
// the cluster.
func differentHistory(local LocalData, history wal.History, target wal.Timeline) (RejoinPlan, bool) {
	for _, mine := range local.History {
		theirs, known := history.Begin(mine.Timeline)
		if !known || theirs == mine.LSN {
			continue
		}
		why := fmt.Sprintf("timeline %s began at %s in the data, but at %s in the cluster", mine.Timeline, mine.LSN, theirs)
		if local.Position.Timeline == target {
			return RejoinPlan{RejoinClone, why}, true // pg_rewind would treat both as the same timeline
		}
		return rewindPlan(local, why), true
	}
	return RejoinPlan{}, false
}

// rewindPlan plans pg_rewind, or a clone where pg_rewind does not work.
func rewindPlan(local LocalData, why string) RejoinPlan {
	if !local.CanRewind {
		return RejoinPlan{RejoinClone, why + "; pg_rewind would need data checksums or wal_log_hints"}
	}
	return RejoinPlan{RejoinRewind, why}
}
