// Package front describes what is between the driver and a server: nothing, a balancer, or a pooler. It also
// knows which proofs of freshness a server permits. See "Addresses and servers" in docs/internals/design.md.
//
// # The path to a server
//
// The backend of the probe's connection shows the path:
//
//   - It has the process ID of BackendKeyData, and listens at the dialled address: the path is direct.
//     Other connections of the node go to the same IP address.
//   - It has that process ID and another address: a balancer or a forwarded port. Other connections ask
//     for the start time, and connect again until they reach the same server.
//   - It has another process ID: a pooler. In session mode, it is treated like a balancer.
//
// # Poolers in transaction mode
//
// Nothing is known from one Sync to the next. So the driver's packages follow these rules:
//
//   - Each read carries its proof, between BEGIN and END instead of before a Sync. The answer names its
//     server. It counts only if a probe has reached that server, and it is known to be on the cluster's timeline.
//   - The position of a commit names its server too. It is unknown unless the last probe has reached that
//     server, because it may be a position of another cluster.
//   - A statement for the primary follows a query that fails on a standby and on an unconfirmed primary,
//     unless a standby refuses the statement anyway.
//   - A call with several Syncs is sent in parts. PgBouncer can change the backend in the middle of a
//     flush, or break the connection.
//   - Statements are unnamed, unless the pooler says that it tracks names. Only the proof keeps a name.
//   - A reload can change what the pooler has said, also its mode. So behind any pooler, each name contains a
//     hash of its text, and each execution asks for its columns. If a name fails, the connection uses none.
//   - A statement is described without a name, and then prepared with the types of its parameters. Otherwise
//     PgBouncer would keep old types after a change of the schema, or let a new session use other types.
//   - A FATAL error of the pooler does not prove a rollback.
//
// # Proofs without WAL functions
//
// [ByXID] compares the bounds of snapshots. pg_xact_status would not wait for older transactions, but it needs
// a set of IDs for each session and table, and gives no monotonic reads. A new primary reuses lost IDs, so
// after a failover reads require a number above that of every node.
package front
