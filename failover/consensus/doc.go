// Package consensus replicates the log of [failover.Command]s to all companions of a cluster and
// elects its leader. It uses hashicorp/raft with a store on disk; docs/internals/design.md gives the reasons.
//
// This package is for helios itself, not for applications.
//
// A [Node] is one companion's part of the Raft cluster. Its Raft ID is the name of its
// [failover.Member] and never changes. Its address may change when it joins again. Applying the log
// gives a [failover.State].
//
// The store is our own, in the format of raft-boltdb/v2. That module would compile the archived boltdb/bolt into the companion.
// acks.go, pulse.go and newcomer.go change how the library sends heartbeats and verifies leadership: read them before you update it.
//
// # Invariants
//
//   - A command is committed when a majority of the voters has it on disk. All nodes apply the
//     committed commands in the same order.
//   - A State shows what was agreed, not which node may act. After a restart a node applies old
//     entries again, and an isolated node keeps showing the last state that it received.
//   - Leadership is reported only when State contains everything that was committed before.
//     [Node.Verify] tells whether the node still leads, and counts only voters.
//   - A stream is opened only to the intended node of the same cluster. Without this check, a node
//     that got the address of another node could vote for both, and there could be two leaders.
//   - A node that has lost its log cannot help to elect a leader while a voter is missing or has a
//     better log. A log that was put back to an older copy cannot be told from a log that is behind.
//   - A leader whose disk hangs lets the other voters elect another one (resign.go).
//   - When Close returns, no goroutine of the node is running.
//
// # Callers
//
// Only the companion server uses this package; the driver never compiles it. All methods are safe
// for concurrent use.
package consensus
