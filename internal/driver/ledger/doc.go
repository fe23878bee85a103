// Package ledger knows what later reads must see. The engine reports each write and each read of a
// session to the [Ledger], and asks it for the WAL position that the next read requires.
//
// Statements without a session of the application share one session, which covers their writes but
// not their reads. It keeps a position for each table, so that a read needs only the writes that can
// affect it. The ledgers of one process tell each other about writes to the same database.
// See "Positions of writes" in docs/internals/design.md.
package ledger
