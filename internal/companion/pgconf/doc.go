// Package pgconf reads and writes the configuration files and the command line of one PostgreSQL
// server. It opens no connection: package pgctl makes a running server read the files.
//
// # Invariants
//
//   - The settings given to [Files.Configure] are written again at every start, so they survive a
//     clone and pg_rewind.
//   - Our settings are never written with ALTER SYSTEM SET. They are in a separate file, which
//     postgresql.conf includes last.
package pgconf
