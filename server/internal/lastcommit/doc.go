// Package lastcommit finds the last commit in the WAL that a primary has flushed. An election needs it, because
// the WAL after that commit belongs to open transactions, and can be given up.
//
// Here a commit is any record for which [wal.Record.IsOutcome] is true. The package reads the server's files, and not
// its stream of WAL: a commit with synchronous_commit = local is acknowledged even if no walsender has sent it.
//
// # Invariants
//
//   - A result is never before the end of a commit in the WAL that was asked about. WAL that was not read counts as
//     if it ended with a commit.
//   - Only flushed WAL is read, which a running server does not change.
package lastcommit
