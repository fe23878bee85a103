// Package logqueue keeps a log that hangs from stopping the companion. The log is often a file on the disk of PostgreSQL,
// and the companion must fence its server when that disk hangs.
//
// # Invariants
//
//   - Records are written in the order in which they were logged.
//   - While the output works, a record is written before the call that logs it returns.
//   - Records are dropped only if the output hangs and the queue is full. A later record has their number.
//
// Only package server uses it.
package logqueue
