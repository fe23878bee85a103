// Package logical lets the consumers of logical replication slots continue after a change of the primary. Only package
// agent uses it.
//
//	slot.go       a slot, and the pure decision what a replica does with its copy
//	keeper.go     the state of a node's slots
//	replica.go    a replica advances and drops its copies
//	hold.go       a replica makes the primary keep the catalog for them
//	catchup.go    a replica advances the slots of a new primary that are behind its copies
//	files.go      a stopped replica gets or loses the files of a copy
//	synced.go     a former primary keeps its slots as PostgreSQL's copies
//	promotion.go  a replica decides which copies it keeps as the primary
//	primary.go    the primary lists its slots for the log
//	handover.go   the primary finds the slots that are created during a switchover
//	returns.go    the primary checks the consumers that return after a failover
//	vacuum.go     the primary finds what holds back VACUUM
//	gate.go       a port that passes changes to consumers only when a replica has them
//	rules.go      the port stays closed while pg_hba.conf trusts it
//
// On PostgreSQL 17 and newer, the servers copy the slots themselves. This package then only judges the copies, keeps
// the hold, and turns the slots of a former primary into copies.
//
// # Reasons
//
//   - The saved snapshots are copied too. Without them, decoding can become consistent too late, and silently skips commits.
//   - Each replica has a hold, because its hot_standby_feedback arrives without a slot, and would hold back the vacuum of all
//     tables. The relay leaves out that catalog_xmin while the hold exists. A copy is usable if the primary has provably kept
//     the catalog from its catalog_xmin on.
//   - The Raft log lists the slots. A new primary may never have seen one, and its loss must outlast every process.
//   - A walsender sends a commit as soon as it is flushed, and only an extension could change that. So the gate delays all bytes
//     until a replica has the WAL that was flushed before them. It ends neither TLS nor logins.
//
// # Invariants
//
//   - A slot is never advanced beyond what the consumer has confirmed to a primary.
//   - A replica has all WAL that the files of a copy refer to, before it gets them.
//   - Only slots that came from a primary are changed on a replica. PostgreSQL 16 lets users create others there.
package logical
