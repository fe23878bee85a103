// Package fresh decides whether the rows of a replica may be returned. It does no I/O, reads no clock, and has no estimates.
//
//	need.go      what a read must see at each level: a [Need]
//	evidence.go  what the driver knows about a replica: [Evidence]
//	verify.go    [Verify], which compares the two
//	commits.go   which position of the primary covers all commits, with any synchronous_commit
//
// Single reads, reads in a group, read-only transactions, polls and the catalog's look-ups all call Verify. Only Verify makes a
// [Result] that is fresh, and only the functions in need.go make a Need that it accepts. The zero value of both refuses. So a wrong
// choice of a node or of a wait (package speed) costs time, and never makes a read stale.
//
// # Why no read is stale
//
// A commit is one record in the WAL. A replica replays the records of a timeline in order, and its replay position moves past a
// commit only when new snapshots show it (ApplyWalRecord in xlogrecovery.c). So a read is fresh if two things hold:
//
//  1. Its Need is a position at or after each commit that the read must see.
//  2. Its replica had replayed this position, on the same timeline, before the read took its snapshot.
//
// Verify checks the second. The evidence is an earlier answer of the replica, or a [Proof] in the round trip of the read. An earlier
// answer holds because replay only goes back in a restart. A restart ends all connections, and each new connection voids the earlier answers.
//
// The first depends on the level.
//
// A session read must see what its session has written and read. After each commit and each read, the driver stores a position
// behind it in the session, before the application learns the result. Until that position is known, the session has no Need, and
// reads on the primary. [Session] requires the stored position.
//
// A global read must see each commit that any program has got acknowledged before the read began. After that beginning, the driver
// sends a position query to the primary, as in Raft's ReadIndex. Commits are flushed before they are acknowledged, so the flush
// position in the answer covers them. [Commits] handles synchronous_commit = off, with which they are not. [Global] requires that
// position, or the last commit to the read's tables if a tracker has decoded all WAL up to the answer. The read may be on its way to a
// replica meanwhile, but it has no Need until the answer is there.
//
// A transaction has the Need of its first read, for all tables. Its later reads use the same snapshot or a later one on the same
// server. A global read that takes a new snapshot is verified again.
//
// # What the callers must ensure
//
//   - Evidence without a proof is taken after the read has got its connection, and before it is sent (nodes.Node.Evidence).
//   - Reads share only a position query that is not sent yet (nodes.SharedQuery), and its answer is that of the present primary
//     (ledger.Ledger.AwaitPrimary).
//   - A session's position is translated to the present timeline, or the loss of its writes is reported (ledger.Ledger.Required).
//
// scripts/test-rules removes each rule of this package in turn, and requires a stale read for each way of reading.
//
// # Adding a kind of evidence
//
// Evidence is about one replica, so a fact that holds for one replica becomes a field of it, which nodes.Node.Evidence fills in.
// If the fact holds for a limited time, the field includes the end of that time, and the Need gets the beginning of the read. The
// callers read the clock. Verify compares the two values, and all ways of reading then follow the new rule.
package fresh
