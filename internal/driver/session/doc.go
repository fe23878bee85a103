// Package session keeps the WAL positions that a session has written and read, and finds out what a
// failover has lost of them. It does no I/O. helios.Session documents the guarantee.
package session
