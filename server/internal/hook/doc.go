// Package hook tells a program of the operator about the role of a node. docs/cluster/hooks.md describes what
// the program gets.
//
// # Invariants
//
//   - A [Runner] only observes the node. No step of a failover waits for it.
//   - At most one call runs at a time, and each has the facts that were current at its start.
//   - A call is repeated until it succeeds or the facts change.
//   - A call with the role primary is ended when the node loses that role.
//   - The last call of a Runner has the role none.
package hook
