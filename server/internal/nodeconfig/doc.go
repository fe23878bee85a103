// Package nodeconfig gives one node's PostgreSQL server the parameters and the rules of pg_hba.conf that
// its cluster stores. The agent calls [Keeper.Apply] and [Keeper.BeforeStart]; other companions ask
// through [Keeper.Try] and [Keeper.Inspect].
//
// # Invariants
//
//   - The node writes only what its own configuration allows, even if the log or a clone contains more.
//     Rules with reject are always allowed.
//   - The node's PostgreSQL has accepted a value before the node writes it.
//   - Until the log has a configuration, the node keeps all that it allows in its files.
//   - No problem, log line or error contains a hidden value.
package nodeconfig
