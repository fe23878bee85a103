// Package pgctl manages one PostgreSQL server on this machine. It finds the programs,
// creates a data directory, and starts, stops, kills, freezes, promotes and clones the
// server. Tests and demos use it for temporary servers. A companion uses it for a server
// that outlives the companion (Config.Detached) and that it may not have started itself
// ([Instance.Adopt]). Package postmaster handles its processes, and package account its user.
//
// # Invariants
//
//   - The settings given to [Instance.Configure] are written again at every start, so
//     they survive a clone and pg_rewind.
//   - No server runs as root. If this process runs as root, a detached server runs as the owner
//     of its data directory. If the owner is root, or the server is not detached, the server
//     runs as the user "postgres", or as "nobody" if there is no user "postgres".
//   - On Linux a server that is not detached ends with the process that started it. On
//     other systems the caller has to stop it.
//   - New files replace a server's files only when they are complete, and on the same volumes. The
//     directories themselves stay, so each may be a mount point.
//   - Our settings are never written with ALTER SYSTEM SET. They are in a separate file, which
//     postgresql.conf includes last.
//
// The package makes no decisions about the cluster. The caller decides which server
// becomes the primary.
package pgctl
