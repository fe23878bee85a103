// Package pgcanned is a PostgreSQL cluster in memory with prepared answers. It takes almost no
// time, so a benchmark with it measures only the driver.
//
// A connection to a node is a value in memory. Write parses the driver's messages and prepares the
// answer at once, in the caller's goroutine, and Read returns it. There is no kernel, no server
// process, no goroutine and no waiting in between. The package works with every driver that accepts
// a dial function: helios, pgx alone, pgx with database/sql, and pgxpool.
//
// It supports the statements of the benchmarks (internal/bench/rivals) and those that drivers
// send themselves. The expressions of a SELECT are looked up in a table, see values.go. An unknown
// expression causes an error that names it. The returned row is always [ID] and [Name], whatever
// the parameters are. For tests that need state, time or failures, use internal/testkit/pgfake.
//
// # Invariants
//
//   - An answer to a prepared statement allocates nothing.
//   - Queries take no time, unless [Node.SetCapacity] was called.
//   - Like a socket, a Read waits for data, for Close or for the deadline.
//   - A commit that wrote something moves the cluster's position forward. Replicas replay it at
//     once, unless [Node.HoldReplay] stops them.
//
// Everything exported is safe for concurrent use.
package pgcanned
