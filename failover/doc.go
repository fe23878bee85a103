// Package failover decides which node is the primary of a cluster, and when that changes.
//
// This package is for helios itself, not for applications.
//
// It has two parts, and neither does I/O. [State] is what all companions agree on: the
// result of a replicated log of [Command]s, which every companion applies in the same order.
// [Engine] runs at the companion that leads the log. Its inputs are the reports of the nodes
// and the results of its own actions. It answers with the next actions: fence an epoch, seal
// the standbys, elect one, promote it.
//
// # Terms
//
//   - An epoch ([Epoch]) is a period with at most one primary. Epoch numbers only grow.
//   - A fence ([Fence]) starts the next epoch and closes the current one.
//   - To seal a standby ([Seal]) is to have it promise that it takes no more WAL of closed
//     epochs. It answers with its WAL position.
//   - A lease is the right of the primary to confirm commits for a limited time.
//   - The commit gate ([GateState]) is the part of the primary's companion that confirms
//     commits to PostgreSQL, and only while there is a lease.
//   - An assignment ([Assignment]) is what the leader sends a node: its role and its lease.
//   - A mark ([Mark]) identifies a node's WAL by its last bytes.
//   - A hub ([Assignment.Via]) is the companion through which the replicas of a remote zone get WAL.
//   - The watermark ([Watermark]) is what the log knows about the end of the primary's WAL.
//   - The sync set ([SyncSet]) lists the standbys whose flushes count for commits.
//
// # Invariants
//
//   - There is never more than one valid lease.
//   - A node is elected only in a fenced epoch, and each epoch elects once. If the elected
//     node does not become ready, the next fence closes its epoch.
//   - A node is elected only after the previous lease has surely ended: it expired by the
//     leader's clock, with a margin for drift, or it was given back, or its holder is proven
//     dead. A new leader does not know the leases of the old one, so it waits for the longest
//     possible lease.
//   - Where commits wait for k of N standbys, N - k + 1 of them are sealed before one is
//     elected. The elected standby has the most WAL of them, or fetches the rest before it is
//     promoted. So it has every acknowledged commit. The last primary may be elected again if its WAL
//     contains the marks of all nodes.
//   - An answer counts only if its WAL is on a timeline that a primary of the cluster has begun
//     ([State.Foreign]), and not shorter than the node has shown before.
//   - The sync set is in the log. The sync set and the gate never change at the same moment. So an
//     election always finds each commit that the gate has confirmed ([SyncSet]).
//   - Only a ready primary gets a lease. So no commit was ever acknowledged on the timeline of
//     a primary that never became ready. An election may ignore such a timeline, and its
//     number may then be used again ([State.Astray]).
//   - A timeline number on which a primary was ready is not used again: a node without WAL of
//     the last ready timeline is elected only by force.
//   - Nodes act only on an [Assignment] of the current leader, never on the state alone: a
//     companion that restarts replays old log entries.
//
// # Elections with incomplete information
//
// Asynchronous commits wait for no standby, so an election cannot know which node has all of them.
// It needs answers from at least half of the other nodes, and elects the one with the most WAL. A
// node without WAL of the last primary's timeline is not elected. Nor is a node that is known to
// lack more than [Settings.LagLimit], or that may lack anything after a planned stop ([Watermark]).
// Each election checks that anew, also for a node that was elected before and did not become ready.
//
// With semi-synchronous commits the election has no time limit. It waits for N - k + 1 of the
// standbys, or for a node that has every acknowledged commit. That is the last ready primary, or a
// node that was elected since then with the most WAL. The answers of all other nodes replace that of
// the last ready primary. An operator can force a failover instead.
//
// An election never waits for WAL that it does not need. After a restart, the companion of the node
// with the most WAL may be unable to send that WAL to other nodes. The election then promotes the
// node itself, or continues without the node if the other nodes are enough.
//
// # What a companion must do
//
// The engine relies on each companion to do the following:
//
//   - It ignores assignments and orders of an epoch below the highest that it has promised. A
//     promise is synced to disk, and ends the leases of all older epochs.
//   - It acts on the newest assignment, by term and number, and ignores older ones. Each report
//     names the assignment that the companion acts on.
//   - It counts a lease from the moment at which it sent the report that the assignment answers. It
//     accepts no lease for a report of an earlier run of the companion.
//   - It confirms commits only by the gate of its newest assignment, and counts only standbys of
//     its own epoch and timeline. It begins every epoch with a new gate. Until the gate has settled
//     ([GateState]), the companion confirms no WAL that was written before the gate took effect.
//   - Before it writes or receives the first WAL of an epoch, it stores the number of the epoch on
//     disk. It reports that number when it is sealed.
//   - It fetches only WAL that continues its own, and reports an error if it cannot.
//   - It takes no lease, and does not start a primary, unless its WAL contains [Assignment.Marks].
//   - Before it ends in order, it reports that until [Assignment.Shutdown] shows it.
//   - It rewinds its data only for a primary that is ready.
//
// The package reads no clock: the time is an argument, and only differences matter. So the same code runs in a
// simulation with lost messages, crashes and drifting clocks.
package failover
