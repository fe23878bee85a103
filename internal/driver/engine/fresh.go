package engine

import "github.com/heliosdb/helios/wal"

// A global read runs on the present primary, or on a replica by three rules. They keep it from being stale, however the replica was chosen.
//
//  1. The read needs the position that requiredLSN returns.
//  2. Its replica has replayed that position before the read takes its snapshot. Either the driver knows so from an earlier answer, or
//     the replica proves it in the same round trip (run.provedFresh). No row reaches the application before that.
//  3. Its replica has shown that no default of synchronous_commit was off at the position that defaultsLSN returns (globalRead.settle).

// evidence is what a global read has learned. With the zero value, no replica may answer.
type evidence struct {
	// primary is the answer to a position query that was sent after the read had begun. So it covers every earlier commit, unless
	// another program has set synchronous_commit = off for its own connection.
	primary    wal.Position
	sessionLSN wal.LSN // what the read's session has seen

	assumesDefaults bool // see ledger.Answer

	// A tracker has decoded the WAL up to decodedLSN. Up to there, no commit after lastCommitLSN can affect the read, and none
	// after floorLSN has changed a catalog. All are 0 without a tracker.
	decodedLSN, lastCommitLSN, floorLSN wal.LSN
}

// requiredLSN returns the position that a replica on the cluster's timeline must have replayed. If known is false, no replica may answer.
func (e *evidence) requiredLSN(timeline wal.Timeline) (lsn wal.LSN, known bool) {
	if e.primary.LSN == 0 || e.primary.Timeline != timeline {
		return 0, false // there is no answer, or a failover has made it meaningless
	}
	if e.sessionLSN > e.primary.LSN {
		return e.sessionLSN, true // the session has seen a commit that is not flushed yet
	}
	if e.decodedLSN < e.primary.LSN {
		return e.primary.LSN, true // a commit that the tracker has not decoded may affect any table
	}
	return min(e.lastCommitLSN, e.primary.LSN), true // the read's tables have not changed since
}

// defaultsLSN returns the position of the last commit that may have set a default of synchronous_commit. It is 0 if the answer of the
// primary holds with any default.
func (e *evidence) defaultsLSN() wal.LSN {
	switch {
	case !e.assumesDefaults:
		return 0
	case e.decodedLSN < e.primary.LSN:
		return e.primary.LSN
	default:
		return min(e.floorLSN, e.primary.LSN)
	}
}
