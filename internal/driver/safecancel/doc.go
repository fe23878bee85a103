// Package safecancel keeps cancel requests away from commits.
//
// If a commit waits for a synchronous standby and is cancelled, PostgreSQL does not undo it. It ends the
// wait and shows the commit to all sessions, although a failover may still lose it (SyncRepWaitForLSN in
// syncrep.c). So before a cancel request is sent, a [Checker] asks the server what the session does.
//
// The check is part of the connection's dial function. It therefore covers the requests that pgx sends
// by itself when a context ends (asyncClose in pgconn.go).
//
// A statement that reaches its commit between the check and the request is still cancelled. Package pool
// and the driver use this package; everything in it is safe for concurrent use.
package safecancel
