package nodes

import (
	"sync/atomic"

	"github.com/heliosdb/helios/internal/driver/fault"
	"github.com/heliosdb/helios/pool"
	"github.com/heliosdb/helios/wal"
)

// commitDefaults is what a replica has told about the defaults of synchronous_commit in the catalog, see pool.Call.CheckDefaults.
// A new default is a commit like any other, so the primary need not be asked. It is safe for concurrent use.
type commitDefaults struct {
	flushedLSN atomic.Uint64 // wal.LSN; when the replica had replayed this, no default was off; 0 if that is not known
}

// DefaultsLSN returns a position that the replica n had replayed when it had no role, database or subscription with
// synchronous_commit = off. It is 0 if n has not told that since its last new connection.
func (n *Node) DefaultsLSN() wal.LSN { return wal.LSN(n.fitness.defaults.flushedLSN.Load()) }

// ChecksDefaults reports whether replicas may be asked for the defaults. With one snapshot for a whole transaction, that query
// would see an older state than the position before it.
func (s *Set) ChecksDefaults() bool {
	return !s.defaultsRefused.Load() && s.View().Settings.SnapshotPerStmt
}

// noteDefaults takes the answer of a replica whose position counts.
func (n *Node) noteDefaults(conn *pool.Conn, call *pool.Call) {
	known := &n.fitness.defaults.flushedLSN
	switch view := n.set.View(); {
	case call.OffByDefault:
		known.Store(0)
	case conn.OneSnapshot():
	case conn.Pooled() || isOnTimeline(view, n):
		for old := known.Load(); old < uint64(call.Position) && !known.CompareAndSwap(old, uint64(call.Position)); {
			old = known.Load()
		}
	}
}

// RefusedDefaults reports whether call has failed because the user may not read the defaults.
func RefusedDefaults(call *pool.Call) bool {
	onlyPosition := call.CheckDefaults && call.Database != nil && !call.HasPosition
	return onlyPosition && call.Err != nil && call.Err.Code == fault.CodeDenied
}

// noteFailure takes the last call of a connection that is given back after an error.
func (s *Set) noteFailure(call *pool.Call) {
	if RefusedDefaults(call) {
		s.defaultsRefused.Store(true)
	}
}
