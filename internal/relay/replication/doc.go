// Package replication implements both ends of PostgreSQL's streaming replication protocol. A
// [Client] is the receiving end, like a walreceiver. A [Session] is the sending end, like a
// walsender. A [Server] performs the login, which begins a Session. The package only transfers
// messages. Callers decide which WAL to send and what a confirmation means.
//
// The protocol is described in the chapter "Streaming Replication Protocol" of PostgreSQL's
// documentation. For details that are not described there, see walsender.c, walreceiver.c and
// repl_gram.y.
//
// # Invariants
//
//   - Memory grows with the data that has arrived, up to a limit, and not with the lengths that
//     the other end claims.
//   - WAL is not copied: [Client.Read] reads into the caller's memory, and [Session.Write] writes
//     from it. Neither allocates memory.
//   - Only one goroutine may read. Several may write, each a complete message.
//   - A read deadline loses no data, except inside a message larger than 4 KiB that is not WAL.
//     Any other interruption ends the connection.
//   - An idle session without TLS needs less than 16 KiB.
//   - A failed login does not reveal whether the user exists.
package replication
