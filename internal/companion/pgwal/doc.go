// Package pgwal works with pg_wal of one server as PostgreSQL's archiver and recovery do. It sets the
// archive status of files, runs archive_command and restore_command, and writes history files. It
// deletes no WAL that may not be archived. The server may run during all calls.
package pgwal
