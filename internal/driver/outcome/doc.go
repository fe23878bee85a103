// Package outcome decides the result of a call that ended without its complete answer, because the
// connection broke or a time limit has passed. It never guesses: see "Lost commits" in docs/internals/design.md.
//
// # Rules for the helper query that identifies a transaction
//
//   - It takes the transaction's snapshot. So it does not follow statements that take none before the first
//     query, such as SET and LOCK TABLE.
//   - Its position must be behind WAL of the transaction. So the outcome stays unknown if one statement could
//     not carry the query. With resolve=all, the driver then asks in a round trip before the COMMIT.
//   - A transaction without an ID has written nothing. It counts as not committed, unless it may have sent a
//     notification.
package outcome
