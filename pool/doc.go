// Package pool manages the connections to one node: a [Pool] lends them, a [Conn]
// implements the protocol, and a [Breaker] remembers whether the node answers.
//
// Applications need only the types that package helios refers to. The rest is for helios itself.
//
// A statement goes through prepare.go, bind.go, send.go and outbox.go to the socket in wire.go. Its answers
// come back through inbox.go, receive.go and exec.go.
//
// # Invariants
//
//   - A connection has one holder at a time: the session that acquired it, or a
//     goroutine of the pool that resets or closes it. Only Abort may be called by others.
//   - The holder uses a connection through this package or through pgx, one at a time, see lend.go.
//   - A connection is lent only if no state of its last session is left on it.
//   - While sessions wait for a connection, none is idle. The session that has waited
//     longest is served first.
//   - A connection that was made before a Fence is never lent after it.
//   - If Acquire fails, nothing was sent.
//
// # Concurrency
//
// Every method of [Pool] and [Breaker] is safe for concurrent use. A session calls
// Acquire, and then one of Release, ReleaseDirty and Discard. The code that watches the
// cluster calls Fence, Warm and Probe.
package pool
