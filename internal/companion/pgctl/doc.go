// Package pgctl manages one PostgreSQL server on this machine. It finds the programs,
// creates a data directory, and starts, stops, kills, freezes, promotes and clones the
// server. Tests and demos use it for temporary servers. A companion uses it for a server
// that outlives the companion (Config.Detached) and that it may not have started itself
// ([Instance.Adopt]).
//
// # Parts
//
// An [Instance] owns the server's process, and the lock that lets one change of its files run at a time.
// parts.go puts it together from:
//
//   - package datadir, which deletes and replaces data ([Instance.Data])
//   - package pgconf, for the configuration files and the command line ([Instance.Conf])
//   - package pgwal, for the archive status and history files ([Instance.WAL])
//   - packages postmaster and account, for the server's processes and its user
//   - [Trials], and the unexported cloner, rewinder, restorer and upgrader
//
// # Invariants
//
//   - No server runs as root. If this process runs as root, a detached server runs as the owner
//     of its data directory. If the owner is root, or the server is not detached, the server
//     runs as the user "postgres", or as "nobody" if there is no user "postgres".
//   - On Linux a server that is not detached ends with the process that started it. On
//     other systems the caller has to stop it.
//
// The package makes no decisions about the cluster. The caller decides which server
// becomes the primary.
package pgctl
