// Package logical lets the consumers of logical replication slots continue after a change of the primary. Only package
// agent uses it. See "Logical slots" in docs/internals/design.md.
//
//	slot.go     a slot, and the pure decision what a standby does with its copy
//	keeper.go   the state of a node's slots, and its promotion
//	standby.go  a standby advances and drops its copies
//	files.go    a stopped standby gets the files of a new copy
//	primary.go  the primary keeps the catalog for the copies, and checks returning consumers
//	gate.go     a port that passes changes to consumers only when standbys have them
//
// On PostgreSQL 17 and newer, the servers copy the slots themselves. This package then only judges the copies, and drops
// the slots of a former primary.
//
// # Invariants
//
//   - A copy is never advanced beyond what the consumer has confirmed to a primary.
//   - A standby has all WAL that the files of a copy refer to, before it gets them.
//   - Only slots that came from a primary are changed on a standby. PostgreSQL 16 lets users create others there.
package logical
