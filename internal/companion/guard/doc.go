// Package guard protects a PostgreSQL server when its companion ends or freezes. The guard is a
// process of its own, which the companion starts and gives orders to ([Orders]).
//
//   - On a primary it makes the server refuse writes when the lease has ended. The commit gate (see
//     package failover) is not enough: PostgreSQL reports a commit as successful if the client
//     cancels the wait for the gate (SyncRepWaitForLSN in syncrep.c).
//   - On a standby whose companion is frozen it makes the server take its WAL directly from the
//     primary instead of the companion's relay.
//
// # Invariants
//
//   - While its companion gives orders, the guard changes only what the orders say. While another
//     companion runs for the server, the guard changes nothing.
//   - When a server refuses writes, only a companion makes it accept them again.
//   - The guard ends no session whose commit waits for the gate, because that would make the commit
//     visible. It suspends the session until the primary has a lease again.
//   - After the end of its companion, the guard ends as soon as it has nothing to protect. This is
//     the case when the server has ended, is a standby, or has another companion.
//
// If the whole machine was frozen, the guard acts when the machine continues. A client that cancels
// a commit right at that moment may still be told that the commit succeeded.
package guard
