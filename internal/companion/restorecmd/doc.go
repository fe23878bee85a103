// Package restorecmd keeps the restore_command of a standby from delaying or ending its recovery.
//
// PostgreSQL runs the command whenever streaming ends, and during a promotion. It waits without a time
// limit. It ends with FATAL if the command is killed, exits with more than 125, or returns a file of
// another size (RestoreArchivedFile in xlogarchive.c). So a companion puts a prefix before the command
// ([Wrap]), which runs a script in the data directory instead ([Script]). The script reports each of
// these cases as a missing file, and the standby takes its WAL from another node.
//
// A promotion waits for recovery_end_command in the same way, and the checkpointer for archive_cleanup_command
// (ExecuteRecoveryCommand in xlogarchive.c). [Wrap] limits these waits too.
//
// # Invariants
//
//   - A wrapped command is the operator's own wherever the script is missing, and in a point-in-time
//     recovery, which a missing file would end too early. Base backups do not contain the script.
//   - A call that was given up writes only a file of its own, never the one that PostgreSQL reads.
//
// The package does no I/O.
package restorecmd
