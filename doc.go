// Package helios is a database/sql driver for PostgreSQL clusters. One *sql.DB serves the primary and
// all replicas. The driver sends writes to the primary, and reads to a replica that has the writes
// that they must see. After a failover, it uses the new primary.
//
// # Open a database
//
// Import the package, and list the servers in any order. One server is enough.
//
//	import _ "github.com/heliosdb/helios"
//
//	db, err := sql.Open("helios", "helios://app@db1,db2,db3/shop?consistency=global")
//
// Then use database/sql as usual. The driver decides for each statement from its text where it runs:
//
//	db.Exec("UPDATE users SET name = $1 WHERE id = $2", "Ada", 7) // on the primary
//	db.QueryRow("SELECT name FROM users WHERE id = $1", 7)        // on a replica that has the update
//
// A transaction runs on the primary, unless it is read-only. To choose the node yourself, use a context
// from [Primary], [Replica] or [Node].
//
// [Open] takes options that a connection string cannot have, such as [WithLogger]. [ParseDSN] and
// [NewConnector] are for programs that build a [Config]. Package [github.com/heliosdb/helios/heliospgx] has the interface
// of pgx, and the module github.com/heliosdb/helios/heliospq behaves like lib/pq.
//
// # Consistency levels
//
// A replica is always a little behind. The level says what a read must see, and so which replicas may
// answer it. If none may, the primary answers.
//
//   - eventual: any state of the database
//   - bounded:200ms: all commits that are older than that
//   - session, the default: the writes of its own process or session, not those of other instances
//   - global: all commits that any program has had acknowledged
//   - strong: that, and all that an earlier strong read has seen
//
// The connection string sets the level. Most programs should use global, as the manual describes at
// https://github.com/heliosdb/helios/blob/main/docs/driver/global.md.
//
// [WithConsistency] and [MaxStaleness] set the level for some reads:
//
//	rows, err := db.QueryContext(helios.MaxStaleness(ctx, time.Minute), "SELECT * FROM daily_report")
//
// # Sessions
//
// By default, a read sees all writes of the program. So the reads of a table that the program writes
// without pause stay on the primary. With a [Session] for each request or user, a read needs only the
// writes of that session:
//
//	ctx = helios.WithSession(ctx, helios.NewSession()) // for this request
//	ctx = helios.WithSessionID(ctx, "user-42")         // for all requests of a user
//
// A [Token] carries a session to another process. Package [github.com/heliosdb/helios/httpsession] puts it into a cookie or
// a header.
//
// # Errors
//
// An error of PostgreSQL is returned as it is, as *pgconn.PgError. Test for the others with [errors.Is]:
//
//   - [ErrNoPrimary]: no node takes writes. The statement was not sent.
//   - [ErrNotCommitted]: the statement or transaction had no effect.
//   - [ErrOutcomeUnknown]: a write was sent, and the connection broke. Check its effect before you repeat it.
//   - [ErrWriteLost]: a failover has lost a write that the session had made or seen.
//
// The driver never repeats a statement that may have been executed. [SafeToRetry] reports whether your
// program may.
//
// # Failover
//
// The driver follows a failover by any tool: the companion helios server, Patroni, or an operator.
// Writes, and global and strong reads, wait for the new primary, by default for up to 10 seconds.
// Other reads continue on replicas that are fresh enough.
// A former primary gets no writes once the driver has seen the timeline of its successor.
//
// An open transaction fails with its server. [InTx] runs it again on the new primary, and also after a
// deadlock or a serialization failure:
//
//	err := helios.InTx(ctx, db, nil, func(ctx context.Context, tx *sql.Tx) error {
//		_, err := tx.ExecContext(ctx, "UPDATE accounts SET balance = balance - 10 WHERE id = $1", 7)
//		return err
//	})
//
// # Connections and statistics
//
// A connection of database/sql ([Conn]) has no socket. It borrows a physical connection for each
// statement. Under load, small reads share round trips, also with a single server.
//
// The [Cluster] of a *sql.DB probes the nodes, and has a pool of physical connections for
// each. [ClusterOf] returns it: [Cluster.Status] describes the nodes, and [Cluster.Stats] counts where the reads
// ran. When [Cluster.Close] returns, all its goroutines have ended and all its connections are closed.
//
// The manual is at https://github.com/heliosdb/helios/tree/main/docs.
package helios
