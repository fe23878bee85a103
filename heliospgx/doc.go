// Package heliospgx has most methods of a pgxpool.Pool, for a whole PostgreSQL cluster. A [Pool]
// sends reads to the replicas and everything else to the primary, and follows the primary through
// failovers, like a *sql.DB of package helios. Both can be used together: they share connections,
// sessions and rules.
//
//	pool, err := heliospgx.Open("helios://app@db1,db2,db3/shop?consistency=global")
//
// The code that sqlc generates for pgx/v5, pgx.CollectRows, pgx.BeginFunc and similar functions
// accept a Pool. Libraries that need a *pgxpool.Pool itself, such as river, get one from
// [Pool.PrimaryPool].
//
// # Differences from pgxpool
//
//   - Acquire and Begin send nothing, and take no connection to a node. The first statement does, and gets the
//     error if there is none. It carries the BEGIN, and decides together with the options on which node the
//     transaction runs.
//   - State on the server, such as SET or a temporary table, ends with Release, or with a single call of the Pool.
//   - The hooks are options of Open, such as [helios.WithPrepareConn]. There is no AcquireAllIdle,
//     AcquireTracer or ReleaseTracer.
//   - Rows.Conn returns nil. Rows.TypeMap works.
//   - BeginQuery, CommitQuery and Batch.BeginTx are refused.
//   - Stat adds up the pools of all nodes, and returns a type of this package.
package heliospgx
