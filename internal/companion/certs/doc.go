// Package certs creates the certificates of a cluster, and provides the TLS
// configurations that use them.
//
// One certificate authority signs a certificate for each node and each operator. Its key
// should not be on the servers. The common name of a node's certificate is helios. This
// is also the role with which companions connect to PostgreSQL and to other relays, so
// that the same files can be used for all connections. The name of the node is in the
// organizational unit.
//
// # Invariants
//
//   - Only the owner can read a key that this package writes. A key that all users can
//     read is refused.
//   - Existing files are overwritten only if the caller permits it.
//   - A certificate and its key are loaded together. If new files do not match, the
//     present ones stay in use.
//
// An [Identity] is safe for concurrent use.
package certs
