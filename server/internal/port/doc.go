// Package port shares the one port of a companion between HTTP, Raft and PostgreSQL's replication
// protocol, and limits its connections.
//
// A [Mux] finds the protocol of each connection (mux.go). Its table closes connections of clients that
// have shown no credentials (connections.go). request.go connects both with an HTTP server.
//
// # Invariants
//
//   - Clients without credentials cannot use up the descriptors of the process.
//   - With a certificate, only PostgreSQL's protocol may begin without TLS.
package port
