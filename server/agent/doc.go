// Package agent runs one PostgreSQL server in the role that the leader of the cluster assigns to
// it: as the primary of an epoch, or as a standby of that primary. Package failover defines the
// terms.
//
// This package is for helios itself, not for applications.
//
// Three decisions are made without I/O: the next step for the server (decide), whether the lease is
// valid ([Lease]), and how much WAL the commit gate may confirm (gate).
//
// # Files
//
// [Agent] keeps the state that decides whether the server may take writes under one lock:
//
//   - agent.go, config.go, status.go: the type, its configuration, its start and its end (halt.go).
//   - report.go: reports and assignments. reconcile.go performs the step that decide.go chooses.
//   - lease.go, gate.go, gatecheck.go, promise.go: the lease, the commit gate, and the promises on disk.
//   - seal.go, promote.go, fetch.go, stop.go: the steps of a failover and of a switchover.
//   - isolation.go, guard.go: a primary without a lease, and the orders for the guard.
//   - standing.go, evidence.go: whether the server has the WAL that other nodes have.
//   - health.go, facts.go, data.go: probes of the server and of its data directory.
//   - follow.go, conninfo.go, delayed.go, limits.go, restart.go: a running standby.
//   - firstclone.go, discard.go: a node without data, and the deletion of a new server.
//
// Every other job belongs to a part, which parts.go makes. A part owns its state, and reaches the
// agent only through a small interface, its host:
//
//   - checks (checks.go) observes the node for operators: activity.go, configcheck.go, diskspace.go, diskstall.go,
//     logins.go, replay.go, risks.go, sessions.go, stall.go, startcheck.go. condition.go adds the results to reports.
//   - copier (copier.go) rewinds and clones: rejoin.go, reinit.go, clonecommand.go, intruder.go, handover.go.
//   - founder (found.go) starts the first server of a cluster: adopt.go, backup.go, preview.go.
//   - relaySource (source.go, cascade.go) chooses the source of the relay.
//   - settingsKeeper (settings.go, unconfirmed.go) writes the required settings.
//   - slotKeeper (slots.go, slotcopies.go, logical.go, unreadslot.go) keeps replication slots.
//   - upgrader (upgrade.go) does the node's part in a major upgrade.
//   - delayedReceiver (delayedreceiver.go) receives the WAL of a delayed standby.
//   - drainer (drain.go) lets clients finish before a planned stop.
//   - walScanner (progress.go) reads the WAL of a stopped server. That file also follows recoveries.
//   - mender (mender.go, shutdownwatch.go) ends a shutdown that hangs, and restarts a server that refuses all sessions.
//   - mover (move.go) restarts a server at a new address.
//   - archive.go, parameters.go and commits.go connect the packages walarchive, nodeconfig and lastcommit.
//
// # Order of locks
//
//  1. Agent.serverLock, for a whole action on the server.
//  2. relaySource.mu, which is also held while an epoch is promised; or copier.cancelling.
//  3. Agent.mu.
//  4. The mutex of any other part, of the promises, or of the gate.
//  5. The mutex of the lease.
//
// So the agent may call a part while it holds Agent.mu, but a part calls its host only without its own
// mutex. A part that needs several fields of the agent from one moment reads them in one nodeState.
//
// # Invariants
//
//   - The agent changes nothing on the server before the first assignment since its own start. A
//     server that already runs is left as it is.
//   - A primary whose lease has ended is stopped when there may be another primary. That is the
//     case when another companion knows of one, or when enough voters to elect one have been
//     unreachable for some time.
//   - From the end of the lease on, a primary refuses writes if another one may have been elected. The
//     guard ([Config.Guard]) makes it refuse them, even if this process has ended or is frozen.
//   - The gate confirms commits only while the lease is valid. The lease begins when the report
//     that requests it is sent. Its clock also advances while the machine is suspended. The lease
//     is checked immediately before each confirmation to PostgreSQL.
//   - A lease is extended only by the answer to a newer report of the same agent process.
//   - A promise to serve no older epoch is written to disk before it is sent.
//   - Reports and the stop of a replaced primary do not wait for a disk that hangs.
//   - When the agent stops a server, all of its processes have ended before the next step.
//   - A data directory is deleted only after its replacement is complete.
//   - PostgreSQL keeps running when the agent ends.
//
// # Limits of the commit gate
//
// Transactions with synchronous_commit off or local do not wait for the gate. A client that cancels the
// wait is told that its commit succeeded, with a warning (SyncRepWaitForLSN in syncrep.c).
//
// If the process is frozen between its check of the lease and the confirmation, it sends that one
// confirmation when it continues. It confirms at most the WAL that had arrived before the freeze.
// In semisync mode this loses no commit, because K members of the sync set have flushed that WAL.
package agent
