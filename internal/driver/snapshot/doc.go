// Package snapshot compares what a replica has shown with what the primary shows.
//
// A replica shows a commit as soon as it has replayed the commit record. The primary shows it only
// after the commit has waited for synchronous standbys (CommitTransaction in xact.c: first
// RecordTransactionCommit waits, then ProcArrayEndTransaction makes the commit visible). WAL
// positions do not show this difference, but transaction IDs do. See "Monotonic reads" in
// docs/internals/design.md.
package snapshot
