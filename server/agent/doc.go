// Package agent runs one PostgreSQL server in the role that the leader of the cluster assigns to
// it: as the primary of an epoch, or as a standby of that primary. Package failover defines the
// terms.
//
// This package is for helios itself, not for applications.
//
// Three decisions are made without I/O: the next step for the server (decide), whether the lease is
// valid ([Lease]), and how much WAL the commit gate may confirm (gate).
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
