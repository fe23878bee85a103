// Package walreceiver stands in for the walreceiver of a standby whose replay is delayed.
//
// Only the startup process starts a walreceiver, and only when it has replayed all WAL that is there
// (WaitForWALToBecomeAvailable in xlogrecovery.c). So a standby with recovery_min_apply_delay receives
// nothing for as long as its delay after a restart, a broken connection, or a change of timeline. In
// that time a [Receiver] writes the WAL into the standby's pg_wal. The startup process looks there
// before it streams (the same function).
//
// # Invariants
//
//   - The files are those that a walreceiver would write: segments of full size, the first segment
//     of a timeline from its beginning, and the history file before the timeline's first byte.
//   - A segment that exists is written in place, and never replaced. So a walreceiver that starts
//     meanwhile writes the same bytes to the same file.
//   - A Receiver confirms no flush. No commit can depend on its WAL.
package walreceiver
