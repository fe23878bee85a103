// Package topology describes a cluster at one moment, and merges evidence from
// many sources into that description.
//
// Applications need only [Bulletin] and its parts, for server/client. The rest is for helios itself.
//
// A [Board] holds the newest [View]. Probes, companions and failed statements add
// evidence with [Board.Observe], [Board.Announce] and [Board.Doubt]. Statements read
// the view with [Board.Peek]. The board locks and publishes; pure functions compute the
// next view. The files in testdata show their results step by step.
//
// # Invariants
//
//   - A [View] is immutable once published. Readers share it without locks.
//   - Versions only grow: a reader that has seen version 7 never acts on version 6.
//   - While the system identifier of a view stays the same, its timeline only grows. There is
//     one exception, see [Board.Announce]. A primary on an older timeline gets no writes.
//   - Two primaries on one timeline are copies of one data directory. Neither gets writes
//     until one of them reports another role or is removed from the board, or a higher
//     timeline appears. If one of them stops answering, that changes nothing.
//   - The newest evidence about a node counts. The answer to a probe does not remove a doubt
//     ([Board.Doubt]) that arose after the probe was sent.
//
// Unknown facts are not guessed. For example, a replica may have replayed more WAL than it
// can prove to be on the newest timeline. It is up, but [Node.OnTimeline] is false, and its
// positions must not be compared with positions on the newest timeline.
package topology
