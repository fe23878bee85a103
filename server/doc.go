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
// # Files
//
// Start and end:
//   - run.go makes the parts from a configuration; server.go runs them, and lists the calls between companions
//   - node.go has [Node] and the witness; parts.go has what the companion needs beyond Node and [Membership]
//   - preview.go and configcheck.go check before a start; file_modes.go repairs permissions
//   - signals.go and halt.go end a companion; withdraw.go takes a server out of the cluster
//
// The port (internal/port) and other companions (internal/peer):
//   - access.go checks certificates, token.go the token, peer_handlers.go the caller
//   - nodecall.go asks one node or all; known_primary.go asks which primary the others know
//   - members.go connects internal/membership, which creates and joins clusters; format.go knows the members' releases
//
// Failover:
//   - reporter.go sends the node's reports; conductor.go carries out the engine's actions, and action_log.go logs them
//   - probe_addresses.go knows where a closed port shows that a companion has ended
//   - bulletin.go writes and follows the bulletins for drivers; config_differences.go and losses.go add warnings to them
//
// Orders and queries of operators:
//   - orders.go carries out orders; dryrun.go plans them; order_effect.go and order_outcome.go check the result
//   - restart.go and restarter.go, upgrade.go, parameters.go and parameters_view.go have the longer orders
//   - page.go, lag.go, machine_metrics.go and hook.go feed the page, the metrics and the hook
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
