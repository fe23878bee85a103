// Package helios is a database/sql driver for PostgreSQL clusters.
//
//	db, err := sql.Open("helios", "helios://app@db1,db2,db3/shop")
//
// The driver sends writes to the primary and reads to replicas. It decides this for each
// statement from its text. A read sees the earlier writes of its session, whichever node
// answers it. After a failover, the driver uses the new primary.
//
// # How it works
//
// A connection of database/sql ([Conn]) has no socket. It borrows a physical connection for each
// statement. The [Cluster] of a *sql.DB probes the nodes, and has a pool of physical connections
// for each. This package is the public face: statements are executed by internal/driver/engine.
//
// # Invariants
//
//   - A call is executed at most once. The driver does not repeat a statement that may
//     have been executed. It finds out the outcome, or returns [ErrOutcomeUnknown].
//   - A read sees all earlier writes of its session, unless the DSN or the caller asks for
//     less than consistency=session.
//   - A node on an older timeline than the newest known one gets no writes.
//   - Errors of PostgreSQL are returned unwrapped, as *pgconn.PgError.
//   - When [Cluster.Close] returns, all goroutines of the cluster have ended and all its
//     network connections are closed.
//
// A context can say where and how its statements run: see [Primary], [Replica], [Node],
// [WithSession], [WithSessionID] and [WithConsistency].
package helios
