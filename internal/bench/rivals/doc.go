// Package rivals opens the drivers that benchmarks compare: helios, pgx with database/sql
// (pgx/stdlib), and pgx with its own pool (pgxpool). The last one avoids the cost of database/sql.
// An empty driver shows that cost alone. All drivers have the same operations.
//
// # Invariants
//
//   - All drivers with a server are opened from one helios.Config: the same user, TLS and parameters, and the
//     same number of connections to a node.
//   - All drivers send the same statements and check the results in the same way.
//   - pgx connects only to the primary in the options, since it does not support replicas.
//
// The package is for benchmarks and their tests.
package rivals
