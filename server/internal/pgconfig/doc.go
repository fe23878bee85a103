// Package pgconfig has the rules for the parameters and the lines of pg_hba.conf that a cluster stores
// for its servers: which of them an order may set, which values may be shown, and where the lines
// belong in a node's file. It does no I/O. Package nodeconfig applies the rules on a node.
//
// # Invariants
//
//   - A parameter that this package does not list needs the consent of each node, and its value is
//     hidden.
//   - No accepted rule changes the way in which a companion logs in.
package pgconfig
