// Package walfile stores write-ahead log (WAL) on disk in segment files, like PostgreSQL. A
// [Dir] reads a directory of segment files: a server's pg_wal, an archive or a spool. A [Spool]
// is a directory that the relay writes, and that survives crashes. The driver does not use this
// package.
//
// # Invariants
//
//   - A Dir returns only WAL of the requested position. A server renames old segments for reuse, so
//     a file's name proves nothing. A Dir therefore checks the address in every page header. Pages
//     without a header, which pg_switch_wal leaves, are accepted only in a segment whose first page
//     is correct.
//   - WAL up to the position that [Spool.Sync] has returned survives a crash. Later WAL may be
//     incomplete after a crash. It is cut off, and must be written again.
//   - A segment of a spool gets its final name only when it is complete and flushed, so a
//     restore_command may copy from the directory at any time. The name of an incomplete segment
//     ends in .partial, as with pg_receivewal. The file is only as large as the WAL in it, while
//     pg_receivewal creates it at full size.
//   - Readers of a spool see neither unwritten bytes nor WAL of an abandoned branch.
//   - A failed operation loses no flushed WAL. Afterwards the spool may end at a lower position:
//     [Spool.Position] returns where to continue.
//
// Only WAL of little-endian servers is supported.
package walfile
