// Package server implements the companion, the process that runs beside each PostgreSQL
// server and replaces the primary when it fails.
//
// This package is for helios itself, not for applications.
//
// It connects four parts. The Raft log (failover/consensus) holds the state that all
// companions agree on. The engine (failover) runs on the companion that leads the log,
// and decides what to do. The conductor carries out these decisions by calls to the other
// companions and to its own node. The node (server/agent) manages the local PostgreSQL
// server, and acts only on the assignments it receives.
//
// A companion has one port. The first byte of a connection shows its protocol: HTTP, for
// people, programs and other companions; Raft; or PostgreSQL's replication protocol, for
// the standby that streams from this companion.
//
// # Invariants
//
//   - A node acts only on assignments and calls of the leader, never on the state of the
//     log. It ignores assignments and calls of an older term.
//   - The leader verifies its leadership after a lease request has arrived, and only then
//     grants the lease. The node counts the lease from the time it sent the request.
//   - PostgreSQL keeps running when the companion ends. A companion that starts adopts
//     the running server.
//   - When Run returns, everything it started has ended, except PostgreSQL.
package server
