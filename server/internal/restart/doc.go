// Package restart decides how an order to restart PostgreSQL is carried out. It does no I/O and reads
// no clock. [Plan] turns an order into steps, and [Next] returns what the leader does now. The order and
// its progress are in the log ([failover.Restart]), so the decisions need no memory of their own.
//
// # Invariants
//
//   - At most one step runs. It ends when its server is back and, as a replica, has caught up.
//   - Without force, a replica or a former primary stops only if commits and a failover remain possible without it.
//   - Replicas restart before the primary. A replica needs at least its primary's limits, such as
//     max_connections, so those that get a lower limit restart after the primary, which then keeps its role.
package restart
