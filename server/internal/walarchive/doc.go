// Package walarchive keeps a cluster's WAL archive complete when the primary changes.
//
// With archive_mode = on, PostgreSQL archives only the WAL that a server writes as the primary. A
// standby marks received files as done, and removes them at its restartpoints. So the files that a
// failed primary had not archived are never archived.
//
// Every companion runs a [Keeper]. The keepers exchange a [wal.Archive] through the bulletins, and
// maintain these invariants:
//
//   - Complete passes a file only if the file is archived, or is reported as missing or unverified.
//   - A standby retains all WAL from Complete on, as far as its disk allows. It fetches the files
//     that it lacks from the other nodes.
//   - A primary gives its archiver the files of earlier timelines from Complete on, and no other
//     file of an earlier timeline. The archiver does the work, so archive_library works too.
//   - A former primary keeps each segment that it has not archived until the archive has it (rescue.go).
//
// Only server/agent uses the package.
package walarchive
