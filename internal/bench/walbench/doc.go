// Package walbench compares the WAL relay with PostgreSQL's own walsenders and cascading
// standbys.
//
// It starts all servers that it needs. Relays, and clients that receive WAL and discard it, run in
// separate processes, so that the CPU time of each part is known. Each of these processes runs the
// same program as the benchmark, and begins in [Child].
//
// # Invariants
//
//   - A path is a way of sending WAL. In each round of a comparison, all paths are measured one
//     after the other, so that other load on the machine affects them equally. Ratios are
//     calculated for each round, and the report has their median.
//   - A path that is not measured receives no WAL: its relay or its walsender is stopped (SIGSTOP).
//   - A child process ends with its parent, and everything that it has started ends with it.
//   - Values that could not be measured are left out of the report.
package walbench
